//! End-entity certificates in X.509 version 1, which `openssl x509 -req` writes before OpenSSL 3.2.
//!
//! webpki parses only version 3. It is given a copy with a version field, and checks the issuer's
//! signature of that copy against the original bytes. All other checks are webpki's own. Only the
//! end entity is converted, so a version 1 certificate is never an intermediate authority.

use std::sync::Arc;

use pkcs8::der::{Decode as _, Encode as _, Tag, asn1::AnyRef};
use rustls::{
    CertificateError, Error, OtherError, RootCertStore,
    crypto::CryptoProvider,
    pki_types::{
        AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
        UnixTime,
    },
};
use webpki::{EndEntityCert, KeyUsage};
use x509_parser::x509::X509Version;

use super::stores::parse_certificate;

/// The DER of `[0] EXPLICIT INTEGER 2` (RFC 5280, section 4.1).
const VERSION_3: [u8; 5] = [0xa0, 3, 2, 1, 2];

/// A version 1 certificate and its copy in version 3.
#[derive(Debug)]
pub(super) struct Version1 {
    pub(super) copy: CertificateDer<'static>,
    /// The `TBSCertificate` of the copy.
    copy_tbs: Vec<u8>,
    /// The `TBSCertificate` that the issuer signed.
    signed_tbs: Vec<u8>,
}

impl Version1 {
    /// Returns `None` unless `der` is a well-formed version 1 certificate.
    pub(super) fn parse(der: &[u8]) -> Option<Version1> {
        let parsed = parse_certificate(der).ok()?;
        if parsed.version() != X509Version::V1 || !parsed.extensions().is_empty() {
            return None;
        }
        let signed_tbs: &[u8] = parsed.tbs_certificate.as_ref();
        let signature = contents(der)?.strip_prefix(signed_tbs)?;
        let copy_tbs = sequence(&[&VERSION_3, contents(signed_tbs)?])?;
        Some(Version1 {
            copy: sequence(&[&copy_tbs, signature])?.into(),
            copy_tbs,
            signed_tbs: signed_tbs.to_vec(),
        })
    }

    /// Checks that the certificate is valid at `now` and has a valid chain to one of `roots`.
    pub(super) fn verify_chain(
        &self,
        intermediates: &[CertificateDer<'_>],
        roots: &RootCertStore,
        provider: &CryptoProvider,
        usage: KeyUsage,
        now: UnixTime,
    ) -> Result<(), Error> {
        let all = provider.signature_verification_algorithms.all.iter();
        let algorithms = Vec::from_iter(all.map(|inner| OverSignedBytes(*inner, self)));
        let algorithms: Vec<&dyn SignatureVerificationAlgorithm> =
            algorithms.iter().map(|algorithm| algorithm as _).collect();
        let verified = EndEntityCert::try_from(&self.copy).and_then(|leaf| {
            leaf.verify_for_usage(
                &algorithms,
                &roots.roots,
                intermediates,
                now,
                usage,
                None,
                None,
            )
            .map(drop)
        });
        verified.map_err(|error| {
            Error::InvalidCertificate(match error {
                webpki::Error::UnknownIssuer => CertificateError::UnknownIssuer,
                webpki::Error::CertExpired { .. } => CertificateError::Expired,
                other => CertificateError::Other(OtherError(Arc::new(other))),
            })
        })
    }
}

/// Wraps a signature algorithm. When webpki verifies the version 3 copy of a certificate, this
/// checks the signature against the original version 1 bytes, which the issuer signed.
#[derive(Debug)]
struct OverSignedBytes<'a>(&'a dyn SignatureVerificationAlgorithm, &'a Version1);

impl SignatureVerificationAlgorithm for OverSignedBytes<'_> {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let OverSignedBytes(inner, certificate) = self;
        let signed = if message == certificate.copy_tbs {
            &certificate.signed_tbs
        } else {
            message
        };
        inner.verify_signature(public_key, signed, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.0.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.0.signature_alg_id()
    }
}

/// Returns the contents of a DER element.
fn contents(element: &[u8]) -> Option<&[u8]> {
    Some(AnyRef::from_der(element).ok()?.value())
}

fn sequence(parts: &[&[u8]]) -> Option<Vec<u8>> {
    AnyRef::new(Tag::Sequence, &parts.concat())
        .ok()?
        .to_der()
        .ok()
}

#[cfg(test)]
mod tests;
