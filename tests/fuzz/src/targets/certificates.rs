//! Fuzzes the mapping of a client certificate to a principal.

use std::sync::LazyLock;

use rustls::pki_types::{CertificateDer, pem::PemObject as _};

use ottla_security::{CertificateAuthority, PrincipalMapper};

use crate::{allocations::within, seeds::Seed};

static MAPPER: LazyLock<PrincipalMapper> =
    LazyLock::new(|| "RULE:^CN=(\\w+).$/$1/L,DEFAULT".parse().unwrap());

/// Parses the input as a DER certificate.
pub fn run(input: &[u8]) {
    within(256 * input.len() + (4 << 20), || {
        if let Ok(principal) = MAPPER.principal(input) {
            assert!(!principal.name().contains('\0'));
        }
    });
}

/// Returns newly issued certificates.
#[must_use]
pub fn seeds() -> Vec<Seed> {
    let authority = CertificateAuthority::new("ca").unwrap();
    let seeds = [("simple", "alice"), ("escaped", " #Müller, \"Inc\" ")].map(|(name, subject)| {
        let pem = authority
            .issue(subject, &["localhost", "::1"])
            .unwrap()
            .certificate_pem;
        (
            name.to_owned(),
            CertificateDer::from_pem_slice(pem.as_bytes())
                .unwrap()
                .to_vec(),
        )
    });
    seeds.into()
}
