//! Verifies the signatures of one chain for webpki: within limits, and against the original certificates.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm};

use super::adapted::Adapted;
use crate::algorithms;

/// Maximum number of signatures that are verified for one chain. Further ones count as wrong. webpki has the
/// same limit, but for each of the two searches.
const MAX_SIGNATURES: usize = 100;

/// Maximum number of signatures that slow algorithms verify for one chain. Further ones count as wrong. The
/// longest path has 7 signatures.
pub(super) const MAX_SLOW_SIGNATURES: usize = 9;

/// Maximum number of steps in the search for a path. Further ones fail. A few CAs with one name would
/// otherwise give thousands of paths.
const MAX_STEPS: usize = 100;

/// Counts the work of webpki for one chain.
#[derive(Debug, Default)]
pub(super) struct Budget {
    all: AtomicUsize,
    slow: AtomicUsize,
    steps: AtomicUsize,
}

impl Budget {
    /// True if a path was not checked because of a limit.
    pub(super) fn is_exhausted(&self) -> bool {
        self.all.load(Relaxed) > MAX_SIGNATURES
            || self.slow.load(Relaxed) > MAX_SLOW_SIGNATURES
            || self.steps.load(Relaxed) > MAX_STEPS
    }

    /// Counts a step of the search. False if the search must not go on.
    pub(super) fn step(&self) -> bool {
        self.steps.fetch_add(1, Relaxed);
        !self.is_exhausted()
    }
}

/// An algorithm that verifies signatures while the budget lasts.
#[derive(Debug)]
pub(super) struct Limited<'a> {
    pub(super) algorithm: &'a dyn SignatureVerificationAlgorithm,
    pub(super) budget: &'a Budget,
    /// The copies that webpki has got in place of the certificates. `None` if it has got the certificates.
    pub(super) copies: Option<&'a [Adapted<'a>]>,
}

impl SignatureVerificationAlgorithm for Limited<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        self.budget.all.fetch_add(1, Relaxed);
        self.budget.slow.fetch_add(usize::from(algorithms::is_slow(self.algorithm)), Relaxed);
        if self.budget.is_exhausted() {
            return Err(InvalidSignature);
        }
        let signed = match self.copies {
            Some(copies) => {
                copies.iter().find_map(|one| one.signed_original(message)).ok_or(InvalidSignature)?
            }
            None => message,
        };
        self.algorithm.verify_signature(key, signed, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
