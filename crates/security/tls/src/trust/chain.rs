//! Uses webpki to build and validate the path from a certificate to a trusted CA.
//!
//! webpki is called directly because rustls' verification functions ignore the key usage of issuers, and
//! cannot be configured to accept the same extended key usages as Java.
//!
//! Certificates that work with Kafka must also work here, but webpki rejects a few things that Java accepts,
//! such as `CA:TRUE` in a peer's own certificate. [`verify`] therefore takes these steps during a handshake:
//!
//! 1. webpki searches for a path through the certificates that the peer has sent.
//! 2. If that fails, it searches again through *adapted copies*, in which those things are patched out.
//!    Signatures are still verified against the original bytes.
//! 3. In both searches, each path that webpki proposes must also pass `PathSearch::check`: its issuers must
//!    be CAs, their name constraints must hold, and no certificate may be revoked.
//! 4. Finally, the key size of the peer's certificate is checked and, for a client, its usage extensions.
//!
//! The peer is not authenticated yet, so the two searches share one `Budget`, which limits the number of
//! steps and signature verifications that its chain can cause.

use std::{cell::Cell, ptr};

use rustls::{
    CertificateError, Error,
    pki_types::{CertificateDer, SignatureVerificationAlgorithm, alg_id},
};
use webpki::{EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeId, KeyPurposeIdIter, VerifiedPath};

use super::{
    Chain, PeerRole, TrustStore,
    adapted::{AdaptedCertificate, has_colliding_copies},
    causes::{MAY_NOT_SIGN, explain, refusal},
    constraints::Constraints,
    signatures::{Budget, BudgetedAlgorithm},
};
use crate::{
    RevocationLists,
    certificate::is_ca,
    certificate_usage::{check_client_usage, may_sign_handshakes},
    signed::PublicKey,
};

/// The extended key usages `serverAuth` and `anyExtendedKeyUsage`.
const FOR_SERVERS: [KeyPurposeId<'static>; 2] =
    [KeyPurposeId::new(&[0x2b, 6, 1, 5, 5, 7, 3, 1]), KeyPurposeId::new(&[0x55, 0x1d, 0x25, 0])];

/// Smallest size of an encoded RSA key of 2048 bits, in bytes. ring refuses the signatures of shorter keys.
const MIN_RSA_KEY_BYTES: usize = 268;

/// webpki calls this for each certificate that it adds to a path, so besides checking the extended key usage,
/// it counts the steps of the search.
impl ExtendedKeyUsageValidator for &PathSearch<'_> {
    fn validate(&self, purposes: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        if !self.budget.step() {
            return Err(webpki::Error::MaximumPathBuildCallsExceeded);
        }
        let purposes = purposes.collect::<Result<Vec<_>, _>>()?;
        match self.chain.role {
            // Java checks the usage only of the client's end-entity certificate, which `verify` does.
            PeerRole::Client => Ok(()),
            // Servers are often verified against the system's CAs, which rely on extended key usages to
            // restrict their intermediates.
            PeerRole::Server
                if purposes.is_empty() || purposes.iter().any(|one| FOR_SERVERS.contains(one)) =>
            {
                Ok(())
            }
            PeerRole::Server => {
                Err(webpki::Error::RequiredEkuNotFoundContext(webpki::RequiredEkuNotFoundContext {
                    required: webpki::KeyUsage::server_auth(),
                    present: Vec::new(),
                }))
            }
        }
    }
}

/// Checks that a peer's certificate is valid, may be used in the peer's role (client or server), and chains
/// to a trusted CA. Returns the name constraints of the CAs on the path.
pub(super) fn verify(
    chain: &Chain<'_>,
    trust: &TrustStore,
    lists: &RevocationLists,
) -> Result<Constraints, Error> {
    let search = PathSearch { chain, trust, lists, budget: Budget::default() };
    let constraints = search
        .run(chain.end_entity, chain.intermediates, None)
        .or_else(|refused| search.run_adapted(refused))?;
    // Reject a short key here, because the handshake would otherwise fail later with an error that hides the
    // cause.
    if PublicKey::of(chain.end_entity).is_some_and(|key| is_short(&key)) {
        return Err(refusal("its RSA key has fewer than 2048 bits. Create a longer key"));
    }
    if matches!(chain.role, PeerRole::Client) {
        check_client_usage(chain.end_entity).map_err(refusal)?;
    }
    Ok(constraints)
}

/// The state of path building for one chain.
struct PathSearch<'a> {
    chain: &'a Chain<'a>,
    trust: &'a TrustStore,
    lists: &'a RevocationLists,
    budget: Budget,
}

impl PathSearch<'_> {
    /// Searches again with adapted copies, if the chain contains something that only Java accepts.
    ///
    /// This is tried after any error, because webpki reports only one error for all the paths that it tried,
    /// so the error does not show whether adapting would help.
    fn run_adapted(&self, refused: Error) -> Result<Constraints, Error> {
        let Self { chain, trust, .. } = *self;
        let issuers = chain.intermediates.iter().map(|other| AdaptedCertificate::issuer(other));
        let all: Vec<_> =
            [AdaptedCertificate::end_entity(chain.end_entity)].into_iter().chain(issuers).collect();
        if !all.iter().any(AdaptedCertificate::is_changed) {
            return Err(refused);
        }
        // A signature is verified against the original that a copy leads back to, so that original must be
        // unambiguous.
        if has_colliding_copies(&all) {
            return Err(explain(webpki::Error::InvalidSignatureForPublicKey, chain, trust));
        }
        let intermediates: Vec<_> = all[1..].iter().map(|one| CertificateDer::from(&*one.copy)).collect();
        let constraints = self.run(&all[0].copy, &intermediates, Some(&all[..]))?;
        // The peer's own certificate is a CA certificate, whose key may be restricted to signing
        // certificates.
        if all[0].hides_ca && !may_sign_handshakes(chain.end_entity) {
            return Err(refusal(
                "it has CA:TRUE, and its key usage lacks digitalSignature. Issue it with that usage",
            ));
        }
        Ok(constraints)
    }

    /// Lets webpki find and validate a path. `end_entity` and `intermediates` are the certificates of the
    /// chain, or their adapted copies if `copies` is set.
    fn run(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        copies: Option<&[AdaptedCertificate<'_>]>,
    ) -> Result<Constraints, Error> {
        let chain = self.chain;
        let trust = self.trust;
        let budget = &self.budget;
        let limited: Vec<_> = trust
            .algorithms
            .all
            .iter()
            .map(|one| BudgetedAlgorithm { algorithm: *one, budget, copies })
            .collect();
        let algorithms: Vec<_> =
            limited.iter().map(|one| one as &dyn SignatureVerificationAlgorithm).collect();
        // A webpki error cannot carry our explanations, so keep the result for the last path that webpki
        // proposed.
        let last = Cell::new(None);
        let accept = |path: &VerifiedPath<'_>| {
            let result = self.check(path, intermediates);
            let webpki_result = if result.is_ok() { Ok(()) } else { Err(webpki::Error::UnknownIssuer) };
            last.set(Some(result));
            webpki_result
        };
        let parsed = EndEntityCert::try_from(end_entity).map_err(|error| explain(error, chain, trust))?;
        let now = chain.now;
        let search_result = parsed.verify_for_usage(
            &algorithms,
            &trust.anchors,
            intermediates,
            now,
            self,
            None,
            Some(&accept),
        );
        match (search_result.err(), last.take()) {
            (None, Some(Ok(constraints))) => Ok(constraints),
            (_, Some(Err(refused))) => Err(refused),
            _ if budget.is_exhausted() => Err(refusal(
                "its chain needs too many checks. Remove unused CAs from the chain and the trust store",
            )),
            (error, _) => Err(explain(error.unwrap_or(webpki::Error::UnknownIssuer), chain, trust)),
        }
    }

    /// Performs the checks that webpki lacks, on the original certificates of a path. `intermediates` are the
    /// intermediates as they were passed to webpki.
    fn check(
        &self,
        path: &VerifiedPath<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Result<Constraints, Error> {
        let Self { chain, trust, lists, .. } = *self;
        let end_entity: &[u8] = chain.end_entity;
        let mut originals = vec![end_entity];
        for issuer in path.intermediate_certificates() {
            let position = intermediates.iter().position(|other| **other == *issuer.der());
            let original: &[u8] = &chain.intermediates[position.ok_or(CertificateError::UnknownIssuer)?];
            if !is_ca(original) {
                return Err(refusal(MAY_NOT_SIGN));
            }
            originals.push(original);
        }
        let position = trust.anchors.iter().position(|anchor| ptr::eq(anchor, path.anchor()));
        let root: &[u8] = &trust.cas[position.ok_or(CertificateError::UnknownIssuer)?];
        originals.push(root);
        trust.check_path(&originals, lists, chain.now)
    }
}

fn is_short(key: &PublicKey) -> bool {
    key.algorithm == *alg_id::RSA_ENCRYPTION && key.bits.len() < MIN_RSA_KEY_BYTES
}
