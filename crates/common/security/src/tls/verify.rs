//! Certificate verification: webpki, plus the cases in which Kafka deployments rely on Java.
//!
//! * A certificate that is itself in the trust store is trusted during its validity period, but
//!   can issue others only if it is a certificate authority.
//! * A certificate without DNS names is matched by its common name (RFC 2818, section 3.1).
//! * The peer's own certificate may be in X.509 version 1 (`version1.rs`).
//! * `ssl.endpoint.identification.algorithm=` turns off only the host name check.

use std::sync::Arc;

use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::CryptoProvider,
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        ParsedCertificate, VerifierBuilderError, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};
use webpki::KeyUsage;
use x509_parser::{extensions::GeneralName, time::ASN1Time, x509::X509Version};

use super::{stores::parse_certificate, version1::Version1};

/// Delegates the verification of handshake signatures to the `webpki` field.
macro_rules! delegate_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let old = Version1::parse(certificate);
            let certificate = old.as_ref().map_or(certificate, |old| &old.copy);
            self.webpki
                .verify_tls12_signature(message, certificate, signature)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let old = Version1::parse(certificate);
            let certificate = old.as_ref().map_or(certificate, |old| &old.copy);
            self.webpki
                .verify_tls13_signature(message, certificate, signature)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.webpki.supported_verify_schemes()
        }
    };
}

#[derive(Debug)]
pub(super) struct ServerVerifier {
    webpki: Arc<WebPkiServerVerifier>,
    provider: Arc<CryptoProvider>,
    roots: Arc<RootCertStore>,
    trusted: Vec<CertificateDer<'static>>,
    check_host: bool,
}

impl ServerVerifier {
    pub(super) fn new(
        trusted: Vec<CertificateDer<'static>>,
        provider: Arc<CryptoProvider>,
        check_host: bool,
    ) -> Result<Self, VerifierBuilderError> {
        let webpki =
            WebPkiServerVerifier::builder_with_provider(roots(&trusted), Arc::clone(&provider))
                .build()?;
        Ok(Self {
            webpki,
            provider,
            roots: authorities(&trusted),
            trusted,
            check_host,
        })
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let old = Version1::parse(leaf);
        let roots = &self.roots;
        let parsed = ParsedCertificate::try_from(old.as_ref().map_or(leaf, |old| &old.copy))?;
        match &old {
            _ if is_pinned(&self.trusted, leaf) => {}
            Some(old) => {
                old.verify_chain(
                    intermediates,
                    roots,
                    &self.provider,
                    KeyUsage::server_auth(),
                    now,
                )?;
            }
            None => {
                let algorithms = self.provider.signature_verification_algorithms.all;
                verify_server_cert_signed_by_trust_anchor(
                    &parsed,
                    roots,
                    intermediates,
                    now,
                    algorithms,
                )?;
            }
        }
        // webpki does not apply name constraints to common names. So the host may be matched by
        // common name only if no issuer has name constraints.
        let is_unconstrained = |der: &CertificateDer<'_>| {
            parse_certificate(der).is_ok_and(|issuer| matches!(issuer.name_constraints(), Ok(None)))
        };
        let by_common_name = || {
            common_name_matches(leaf, host)
                && intermediates
                    .iter()
                    .chain(&self.trusted)
                    .all(is_unconstrained)
        };
        match verify_server_name(&parsed, host) {
            Err(error) if self.check_host && !by_common_name() => Err(error),
            _ => Ok(ServerCertVerified::assertion()),
        }
    }

    delegate_signatures!();
}

#[derive(Debug)]
pub(super) struct ClientVerifier {
    webpki: Arc<dyn ClientCertVerifier>,
    /// Verifies chains; `None` if the trust store has no certificate authority.
    chains: Option<Arc<dyn ClientCertVerifier>>,
    provider: Arc<CryptoProvider>,
    roots: Arc<RootCertStore>,
    trusted: Vec<CertificateDer<'static>>,
    required: bool,
}

impl ClientVerifier {
    pub(super) fn new(
        trusted: Vec<CertificateDer<'static>>,
        provider: Arc<CryptoProvider>,
        required: bool,
    ) -> Result<Self, VerifierBuilderError> {
        let build = |roots| {
            WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(&provider)).build()
        };
        let authorities = authorities(&trusted);
        Ok(Self {
            webpki: build(roots(&trusted))?,
            chains: build(Arc::clone(&authorities)).ok(),
            provider,
            roots: authorities,
            trusted,
            required,
        })
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.webpki.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if is_pinned(&self.trusted, leaf) {
            return Ok(ClientCertVerified::assertion());
        }
        if let Some(old) = Version1::parse(leaf) {
            let usage = KeyUsage::client_auth();
            old.verify_chain(intermediates, &self.roots, &self.provider, usage, now)?;
            return Ok(ClientCertVerified::assertion());
        }
        let chains = self
            .chains
            .as_ref()
            .ok_or(CertificateError::UnknownIssuer)?;
        chains.verify_client_cert(leaf, intermediates, now)
    }

    delegate_signatures!();
}

/// Returns the trusted certificates that may issue others. As in Java, these are the ones with the
/// CA flag, and self-issued X.509 v1 certificates, which cannot have that flag.
fn authorities(trusted: &[CertificateDer<'static>]) -> Arc<RootCertStore> {
    let mut authorities = trusted.to_vec();
    authorities.retain(|der| {
        parse_certificate(der).is_ok_and(|parsed| {
            parsed.is_ca()
                || (parsed.version() == X509Version::V1 && parsed.subject() == parsed.issuer())
        })
    });
    roots(&authorities)
}

fn roots(trusted: &[CertificateDer<'static>]) -> Arc<RootCertStore> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted.iter().cloned());
    Arc::new(roots)
}

fn is_pinned(trusted: &[CertificateDer<'_>], leaf: &CertificateDer<'_>) -> bool {
    trusted.contains(leaf)
        && parse_certificate(leaf)
            .is_ok_and(|parsed| parsed.validity().is_valid_at(ASN1Time::now()))
}

fn common_name_matches(leaf: &[u8], host: &ServerName<'_>) -> bool {
    let (Ok(leaf), ServerName::DnsName(host)) = (parse_certificate(leaf), host) else {
        return false;
    };
    let Ok(alternatives) = leaf.subject_alternative_name() else {
        return false;
    };
    let mut alternatives = alternatives
        .iter()
        .flat_map(|names| &names.value.general_names);
    if alternatives.any(|name| matches!(name, GeneralName::DNSName(_))) {
        return false;
    }
    let name = leaf
        .subject()
        .iter_common_name()
        .last()
        .and_then(|name| name.as_str().ok());
    name.is_some_and(
        |name| match (name.strip_prefix("*."), host.as_ref().split_once('.')) {
            (Some(domain), Some((_, host_domain))) => {
                domain.contains('.') && domain.eq_ignore_ascii_case(host_domain)
            }
            _ => name.eq_ignore_ascii_case(host.as_ref()),
        },
    )
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::pem::PemObject as _;

    use super::*;

    #[test]
    fn a_trusted_client_certificate_is_not_an_authority() {
        let authority = crate::CertificateAuthority::new("ca").unwrap();
        let client = authority.issue("alice", &["localhost"]).unwrap();
        let count = |pem: String| {
            authorities(&[CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()]).len()
        };
        assert_eq!(count(authority.certificate_pem()), 1);
        assert_eq!(count(client.certificate_pem), 0);
    }
}
