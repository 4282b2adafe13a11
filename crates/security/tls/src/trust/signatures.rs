//! Wraps the signature algorithms that webpki uses while it searches for a path from a peer's certificate to
//! a trusted CA. The wrapper, [`BudgetedAlgorithm`], has two jobs:
//!
//! - It limits the work that the chain of an unauthenticated peer can cause, by counting it in a [`Budget`].
//!   *Slow* algorithms, which are those that ring lacks, such as P-521, have a lower limit of their own.
//! - It makes signatures verifiable in *adapted copies*. If webpki rejects a chain, `chain.rs` searches a
//!   second time with copies of the certificates, in which the features that only Java accepts are patched
//!   out. Patching invalidates the issuer's signature, so the wrapper verifies the original bytes instead of
//!   those that webpki passes in.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm};

use super::adapted::AdaptedCertificate;
use crate::algorithms;

/// Maximum number of signatures verified for one chain; any further ones are treated as invalid. webpki has
/// the same limit, but would apply it separately to the search with the originals and to the one with the
/// copies.
const MAX_SIGNATURES: usize = 100;

/// Maximum number of signatures verified with slow algorithms for one chain; any further ones are treated as
/// invalid. The longest possible path has 7 signatures.
pub(super) const MAX_SLOW_SIGNATURES: usize = 9;

/// Maximum number of path building steps. Without this limit, a few CAs with the same name would produce
/// thousands of candidate paths.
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

    /// Counts a step of the search. Returns false if the search must stop.
    pub(super) fn step(&self) -> bool {
        self.steps.fetch_add(1, Relaxed);
        !self.is_exhausted()
    }
}

/// An algorithm that verifies signatures while the budget lasts.
#[derive(Debug)]
pub(super) struct BudgetedAlgorithm<'a> {
    pub(super) algorithm: &'a dyn SignatureVerificationAlgorithm,
    pub(super) budget: &'a Budget,
    /// The adapted copies that webpki was given, or `None` if it was given the originals.
    pub(super) copies: Option<&'a [AdaptedCertificate<'a>]>,
}

impl SignatureVerificationAlgorithm for BudgetedAlgorithm<'_> {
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
