//! Reads key stores and trust stores in PEM, PKCS #12 and JKS format.
//!
//! The format is detected from the contents and `ssl.*store.type` is not needed: `keytool` writes
//! PKCS #12 even into files named `.jks`, and Java reads those with either type.

use std::{fs::File, io::Read as _};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use p12_keystore::{Pkcs12Archive, Pkcs12ImportPolicy};
use rustls::{
    crypto::aws_lc_rs::sign::any_supported_type,
    pki_types::{CertificateDer, PrivateKeyDer},
    sign::CertifiedKey,
};
use x509_parser::prelude::X509Certificate;

use crate::{error::SettingError, properties::Properties};

// Each list has Java's config names first, then librdkafka's. A `.location` config names a file.
pub(super) const KEY_SOURCES: &[&str] = &[
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.key.pem",
    "ssl.key.location",
];
pub(super) const CHAIN_SOURCES: &[&str] = &[
    "ssl.keystore.certificate.chain",
    "ssl.certificate.pem",
    "ssl.certificate.location",
];
pub(super) const TRUST_SOURCES: &[&str] = &[
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.ca.pem",
    "ssl.ca.location",
];

const FILE_BYTES_MAX: u64 = 16 << 20;
const JKS_MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const DER_SEQUENCE: u8 = 0x30;

type Certificates = Vec<CertificateDer<'static>>;

/// The certificates of a store, and its private key if one was requested and found.
#[derive(Default)]
struct Store {
    key: Option<Vec<u8>>,
    certificates: Certificates,
}

/// Why a key store or trust store cannot be used. Of a library's error only the text is kept,
/// because the error itself may hold bytes of the store.
#[derive(Debug, thiserror::Error)]
pub(super) enum StoreError {
    #[error(transparent)]
    Read(#[from] std::io::Error),
    #[error("not a regular file of 1 byte to 16 MiB")]
    NotRegularFile,
    #[error("not a PEM, PKCS12 or JKS file")]
    UnknownFormat,
    #[error("legacy PEM encryption is not supported: convert the key with `openssl pkcs8 -topk8`")]
    LegacyPemEncryption,
    #[error("incomplete PEM block")]
    IncompletePem,
    #[error("invalid base64 in a PEM block")]
    InvalidBase64,
    #[error("cannot decrypt the private key: wrong ssl.key.password or unsupported cipher")]
    UndecryptablePemKey,
    #[error("wrong store password or invalid PKCS12 file ({0})")]
    InvalidPkcs12(String),
    #[error("wrong store password or invalid JKS file ({0})")]
    InvalidJks(String),
    #[error("a JKS password must consist of Latin-1 characters")]
    JksPasswordNotLatin1,
    #[error("cannot decrypt the private key: wrong ssl.key.password")]
    UndecryptableJksKey,
    #[error("invalid certificate: {0}")]
    InvalidCertificate(String),
    #[error("contains no private key")]
    NoPrivateKey,
    #[error("{0}")]
    InvalidKey(&'static str),
    #[error("unsupported private key: use RSA with at least 2048 bits, ECDSA or Ed25519")]
    UnsupportedKey,
    #[error("cannot derive the public key")]
    NoPublicKey,
    #[error("no certificate matches the private key")]
    NoMatchingCertificate,
}

/// Loads the private key and its certificate chain, if a key store is configured.
pub(super) fn identity(properties: &Properties) -> Result<Option<CertifiedKey>, SettingError> {
    let password = properties.get("ssl.keystore.password");
    let key_password = properties
        .get("ssl.key.password")
        .or(password)
        .unwrap_or_default();
    let chain = load(properties, CHAIN_SOURCES, None, None)?;
    let Some((source, mut store)) = load(properties, KEY_SOURCES, password, Some(key_password))?
    else {
        return chain.map_or(Ok(None), |(source, _)| {
            Err(properties.error(source, "is set without a private key"))
        });
    };
    if let Some((_, chain)) = chain.filter(|_| store.certificates.is_empty()) {
        store.certificates = chain.certificates;
    }
    certified_key(store)
        .map(Some)
        .map_err(|reason| properties.error(source, reason))
}

pub(super) fn trusted(properties: &Properties) -> Result<Option<Certificates>, SettingError> {
    match load(
        properties,
        TRUST_SOURCES,
        properties.get("ssl.truststore.password"),
        None,
    )? {
        Some((source, store)) if store.certificates.is_empty() => {
            Err(properties.error(source, "contains no certificate"))
        }
        loaded => Ok(loaded.map(|(_, store)| store.certificates)),
    }
}

pub(super) fn parse_certificate(der: &[u8]) -> Result<X509Certificate<'_>, StoreError> {
    let parsed = x509_parser::parse_x509_certificate(der);
    Ok(parsed
        .map_err(|error| StoreError::InvalidCertificate(error.to_string()))?
        .1)
}

fn certified_key(
    Store {
        key,
        mut certificates,
    }: Store,
) -> Result<CertifiedKey, StoreError> {
    let key = PrivateKeyDer::try_from(key.ok_or(StoreError::NoPrivateKey)?)
        .map_err(StoreError::InvalidKey)?;
    let key = any_supported_type(&key).map_err(|_| StoreError::UnsupportedKey)?;
    let public_key = key.public_key().ok_or(StoreError::NoPublicKey)?;
    // rustls's own comparison rejects X.509 v1 certificates, which Kafka's clients accept.
    let leaf = certificates.iter().position(|der| {
        parse_certificate(der).is_ok_and(|parsed| parsed.public_key().raw == public_key.as_ref())
    });
    certificates[..=leaf.ok_or(StoreError::NoMatchingCertificate)?].rotate_right(1);
    Ok(CertifiedKey::new(certificates, key))
}

/// Loads the store from whichever of the configs in `sources` is set, and fails if several are. The
/// private key is read only if `key_password` is given.
fn load(
    properties: &Properties,
    sources: &[&'static str],
    password: Option<&str>,
    key_password: Option<&str>,
) -> Result<Option<(&'static str, Store)>, SettingError> {
    let Some((source, value)) = properties.first(sources) else {
        return Ok(None);
    };
    if let Some(other) = sources
        .iter()
        .find(|other| **other != source && properties.get(other).is_some())
    {
        return Err(properties.error(source, format!("set this or {other}, not both")));
    }
    let store = if !source.ends_with(".location") {
        read_pem(value, key_password).map_err(|error| properties.error(source, error))?
    } else if value.contains("-----BEGIN") {
        return Err(properties.error(source, "expected a file name, not PEM data"));
    } else {
        read_file(value, password, key_password)
            .map_err(|error| properties.error(source, format!("{value}: {error}")))?
    };
    Ok(Some((source, store)))
}

/// Reads a store file. A dynamic config can name any path, so devices and huge files are refused.
pub(super) fn read_bytes(path: &str) -> Result<Vec<u8>, StoreError> {
    let metadata = std::fs::metadata(path)?;
    if !metadata.is_file() || !(1..=FILE_BYTES_MAX).contains(&metadata.len()) {
        return Err(StoreError::NotRegularFile);
    }
    // No binary store starts with a byte-order mark.
    let mut bytes = Vec::new();
    ottla_text::unmarked(File::open(path)?).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn read_file(
    path: &str,
    password: Option<&str>,
    key_password: Option<&str>,
) -> Result<Store, StoreError> {
    let bytes = read_bytes(path)?;
    // PEM ignores the text outside its blocks, which may be in any encoding.
    let text = String::from_utf8_lossy(&bytes);
    if bytes.starts_with(&JKS_MAGIC) {
        read_jks(&bytes, password, key_password)
    } else if text.contains("-----BEGIN ") {
        read_pem(&text, key_password)
    } else if bytes.first() == Some(&DER_SEQUENCE) {
        read_pkcs12(&bytes, password.unwrap_or_default(), key_password.is_some())
            .map_err(|error| StoreError::InvalidPkcs12(error.to_string()))
    } else {
        Err(StoreError::UnknownFormat)
    }
}

/// Reads PEM blocks. Line breaks are optional, because a properties file joins continued lines.
fn read_pem(text: &str, key_password: Option<&str>) -> Result<Store, StoreError> {
    if text.contains("Proc-Type:") {
        return Err(StoreError::LegacyPemEncryption);
    }
    let mut store = Store::default();
    for block in text.replace("\\n", "\n").split("-----BEGIN ").skip(1) {
        let parts = block
            .split_once("-----END ")
            .and_then(|(block, _)| block.split_once("-----"));
        let (label, body) = parts.ok_or(StoreError::IncompletePem)?;
        let der = BASE64_STANDARD.decode(body.split_whitespace().collect::<String>());
        let der = der.map_err(|_| StoreError::InvalidBase64)?;
        match (label, key_password) {
            ("CERTIFICATE", _) => store.certificates.push(der.into()),
            ("ENCRYPTED PRIVATE KEY", Some(password)) => {
                store.key = Some(decrypt_key(&der, password)?)
            }
            (_, Some(_)) if label.ends_with("PRIVATE KEY") => store.key = Some(der),
            _ => {}
        }
    }
    Ok(store)
}

fn decrypt_key(der: &[u8], password: &str) -> Result<Vec<u8>, StoreError> {
    let pbes2 =
        pkcs8::EncryptedPrivateKeyInfoRef::try_from(der).and_then(|key| key.decrypt(password));
    let key = pbes2.ok().map(|key| key.as_bytes().to_vec());
    key.or_else(|| decrypt_pkcs12_key(der, password))
        .ok_or(StoreError::UndecryptablePemKey)
}

/// Decrypts a key from `openssl pkcs8 -v1 PBE-SHA1-3DES`, the usual format for Kafka. Only the
/// PKCS #12 library implements that cipher, so the key is wrapped in an archive (RFC 7292).
fn decrypt_pkcs12_key(der: &[u8], password: &str) -> Option<Vec<u8>> {
    use pkcs8::{
        ObjectIdentifier,
        der::{Encode as _, Length},
    };

    const OCTET_STRING: u8 = 0x04;
    const EXPLICIT: u8 = 0xa0;
    let element = |tag: u8, value: &[u8]| {
        Some(
            [
                &[tag],
                &Length::try_from(value.len()).ok()?.to_der().ok()?[..],
                value,
            ]
            .concat(),
        )
    };
    let typed = |oid: &str, value: &[u8]| {
        let oid = ObjectIdentifier::new(oid).ok()?.to_der().ok()?;
        element(DER_SEQUENCE, &[oid, element(EXPLICIT, value)?].concat())
    };
    let content_info = |item: Vec<u8>| {
        typed(
            "1.2.840.113549.1.7.1",
            &element(OCTET_STRING, &element(DER_SEQUENCE, &item)?)?,
        )
    };
    let shrouded_key_bag = typed("1.2.840.113549.1.12.10.1.2", der)?;
    let version = 3u8.to_der().ok()?;
    let safe = content_info(content_info(shrouded_key_bag)?)?;
    let archive =
        Pkcs12Archive::from_pkcs12(&element(DER_SEQUENCE, &[version, safe].concat())?, password)
            .ok()?;
    Some(archive.keys.first()?.key.as_der().to_vec())
}

fn read_pkcs12(bytes: &[u8], password: &str, with_key: bool) -> p12_keystore::Result<Store> {
    let der = |certificate: &p12_keystore::Certificate| certificate.as_der().to_vec().into();
    if with_key {
        let store =
            p12_keystore::KeyStore::from_pkcs12(bytes, password, Pkcs12ImportPolicy::Strict)?;
        return Ok(store
            .private_key_chain()
            .map_or_else(Store::default, |(_, chain)| Store {
                key: Some(chain.key().as_der().to_vec()),
                certificates: chain.certs().iter().map(der).collect(),
            }));
    }
    // As in Java, a key entry makes its own certificate trusted, but not the issuers in its chain.
    let Pkcs12Archive { keys, certs, .. } = Pkcs12Archive::from_pkcs12(bytes, password)?;
    let trusted = certs
        .iter()
        .filter(|bag| keys.is_empty() || bag.trusted || bag.local_key_id.is_some());
    Ok(Store {
        key: None,
        certificates: trusted.map(|bag| der(&bag.cert)).collect(),
    })
}

fn read_jks(
    bytes: &[u8],
    password: Option<&str>,
    key_password: Option<&str>,
) -> Result<Store, StoreError> {
    let mut jks = jks::KeyStore::with_options(jks::KeyStoreOptions {
        ordered_aliases: true,
        case_exact_aliases: true,
        ..Default::default()
    });
    match jks.load(bytes, &latin1(password.unwrap_or_default())?) {
        // As in Java, a store without a configured password is read without the integrity check.
        Err(jks::KeyStoreError::InvalidDigest) if password.is_none() => {}
        result => result.map_err(|error| StoreError::InvalidJks(error.to_string()))?,
    }
    let mut store = Store::default();
    for alias in jks.aliases() {
        let chain = jks
            .get_private_key_entry_certificate_chain(&alias)
            .unwrap_or_default();
        let trusted = jks
            .get_trusted_certificate_entry(&alias)
            .map(|entry| entry.certificate);
        let certificates = chain
            .into_iter()
            .chain(trusted)
            .map(|certificate| CertificateDer::from(certificate.content));
        if let Some(password) = key_password.filter(|_| jks.is_private_key_entry(&alias)) {
            let entry = jks.get_private_key_entry(&alias, &latin1(password)?);
            let entry = entry.map_err(|_| StoreError::UndecryptableJksKey)?;
            return Ok(Store {
                key: Some(entry.private_key),
                certificates: certificates.collect(),
            });
        }
        store.certificates.extend(certificates.take(1));
    }
    Ok(store)
}

/// Encodes a password for the JKS library, which widens each byte to one Java character.
fn latin1(password: &str) -> Result<Vec<u8>, StoreError> {
    let bytes: Result<_, _> = password.chars().map(u8::try_from).collect();
    bytes.map_err(|_| StoreError::JksPasswordNotLatin1)
}
