//! A throwaway certificate authority for development clusters and tests.

use std::{io, time::Duration};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose,
};

const DAY: Duration = Duration::from_hours(24);
/// The longest certificate validity that macOS accepts from a private certificate authority.
const VALID_DAYS: u32 = 825;

/// A self-signed root certificate with its private key, which issues certificates for development
/// clusters and tests.
pub struct CertificateAuthority(CertifiedIssuer<'static, KeyPair>);

/// A certificate for server and client authentication, with its private key.
pub struct IssuedCertificate {
    pub certificate_pem: String,
    /// The unencrypted PKCS #8 key in PEM format.
    pub key_pem: String,
}

impl CertificateAuthority {
    /// Generates an authority with the subject `CN=<name>`.
    ///
    /// # Errors
    /// Generating the key or signing the certificate failed.
    pub fn new(name: &str) -> io::Result<CertificateAuthority> {
        CertificateAuthority::with_key(name, &CertificateAuthority::generate_key_pem()?)
    }

    /// Generates a private key for [`Self::with_key`].
    ///
    /// # Errors
    /// The cryptographic library fails to generate a key.
    pub fn generate_key_pem() -> io::Result<String> {
        Ok(KeyPair::generate()
            .map_err(io::Error::other)?
            .serialize_pem())
    }

    /// Creates an authority that is interchangeable with any other of the same name and key.
    ///
    /// # Errors
    /// `key_pem` is not a supported private key in PEM, or signing the certificate failed.
    pub fn with_key(name: &str, key_pem: &str) -> io::Result<CertificateAuthority> {
        let mut params = params(name, Vec::new())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let issuer =
            KeyPair::from_pem(key_pem).and_then(|key| CertifiedIssuer::self_signed(params, key));
        issuer.map(CertificateAuthority).map_err(io::Error::other)
    }

    pub fn certificate_pem(&self) -> String {
        self.0.pem()
    }

    /// Issues a certificate with the subject `CN=<name>` for these host names and IP addresses.
    ///
    /// # Errors
    /// A host name is not ASCII, or generating the key or signing the certificate failed.
    pub fn issue(&self, name: &str, hosts: &[&str]) -> io::Result<IssuedCertificate> {
        let mut params = params(name, hosts.iter().map(|host| (*host).to_owned()).collect())?;
        params.use_authority_key_identifier_extension = true;
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let key = KeyPair::generate().map_err(io::Error::other)?;
        let certificate = params.signed_by(&key, &self.0).map_err(io::Error::other)?;
        Ok(IssuedCertificate {
            certificate_pem: certificate.pem(),
            key_pem: key.serialize_pem(),
        })
    }
}

fn params(name: &str, hosts: Vec<String>) -> io::Result<CertificateParams> {
    let mut params = CertificateParams::new(hosts).map_err(io::Error::other)?;
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = x509_parser::time::ASN1Time::now().to_datetime() - DAY;
    params.not_after = params.not_before + DAY * VALID_DAYS;
    Ok(params)
}
