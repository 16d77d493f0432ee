//! Handshakes in which the client or the server has a version 1 certificate.

use pkcs8::der::{Reader as _, SliceReader};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SigningKey as _,
    date_time_ymd,
};
use rustls::{
    ClientConfig, ServerConfig,
    crypto::aws_lc_rs,
    pki_types::PrivateKeyDer,
    sign::{CertifiedKey, SingleCertAndKey},
    version::{TLS12, TLS13},
};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;
use crate::tls::verify::{ClientVerifier, ServerVerifier};

const HOST: &str = "a.b.test";

/// A key with its certificate.
struct Party {
    params: CertificateParams,
    key: KeyPair,
    der: CertificateDer<'static>,
}

impl Party {
    /// Issues a version 3 certificate, which is self-signed without `issuer`.
    fn new(name: &str, issuer: Option<&Party>, edit: impl Fn(&mut CertificateParams)) -> Party {
        let mut params = CertificateParams::default();
        let key = KeyPair::generate().unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        edit(&mut params);
        let (by, by_key) = issuer.map_or((&params, &key), |by| (&by.params, &by.key));
        let certificate = params.signed_by(&key, &Issuer::from_params(by, by_key));
        let der = certificate.unwrap().der().clone();
        Party { params, key, der }
    }

    fn authority(name: &str, issuer: Option<&Party>) -> Party {
        Party::new(name, issuer, |params| {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        })
    }

    fn version_1(name: &str, issuer: Option<&Party>) -> Party {
        Party::new(name, issuer, |_| {}).into_version_1(issuer)
    }

    /// Removes the version and the extensions, and signs the rest.
    fn into_version_1(mut self, signer: Option<&Party>) -> Party {
        let outer = elements(&self.der);
        let tbs = sequence(&elements(outer[0])[1..7]).unwrap();
        let signature = signer.unwrap_or(&self).key.sign(&tbs).unwrap();
        let bits = [&[0], &signature[..]].concat();
        let bits = AnyRef::new(Tag::BitString, &bits)
            .unwrap()
            .to_der()
            .unwrap();
        self.der = sequence(&[&tbs, outer[1], &bits]).unwrap().into();
        assert!(Version1::parse(&self.der).is_some());
        self
    }

    fn presenting(&self, chain: &[&Party]) -> Arc<SingleCertAndKey> {
        let key = PrivateKeyDer::try_from(self.key.serialize_der()).unwrap();
        let key = aws_lc_rs::sign::any_supported_type(&key).unwrap();
        let chain = chain.iter().map(|party| party.der.clone()).collect();
        Arc::new(CertifiedKey::new(chain, key).into())
    }
}

fn elements(sequence: &[u8]) -> Vec<&[u8]> {
    let mut reader = SliceReader::new(contents(sequence).unwrap()).unwrap();
    std::iter::from_fn(|| reader.tlv_bytes().ok()).collect()
}

/// Returns whether `holder` is accepted with `chain`: as a client and as a server, in each version
/// of TLS. Its peer is a pinned version 3 certificate.
async fn accepted(holder: &Party, chain: &[&Party], trusted: &Party) -> Vec<bool> {
    let peer = Party::new(HOST, None, |_| {});
    let mut results = Vec::new();
    let provider = || Arc::new(aws_lc_rs::default_provider());
    let trusted = || vec![trusted.der.clone(), peer.der.clone()];
    for (is_client, version) in [
        (true, &TLS12),
        (true, &TLS13),
        (false, &TLS12),
        (false, &TLS13),
    ] {
        let mut keys = [holder.presenting(chain), peer.presenting(&[&peer])];
        keys.rotate_left(usize::from(!is_client));
        let [client_key, server_key] = keys;
        let verifier = ClientVerifier::new(trusted(), provider(), true).unwrap();
        let server = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[version])
            .unwrap()
            .with_client_cert_verifier(Arc::new(verifier))
            .with_cert_resolver(server_key);
        let verifier = ServerVerifier::new(trusted(), provider(), true).unwrap();
        let client = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[version])
            .unwrap()
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(client_key);
        let (near, far) = tokio::io::duplex(1 << 16);
        let (server, client) = tokio::join!(
            TlsAcceptor::from(Arc::new(server)).accept(near),
            TlsConnector::from(Arc::new(client)).connect(HOST.try_into().unwrap(), far),
        );
        results.push(server.is_ok() && client.is_ok());
    }
    results
}

#[tokio::test]
async fn a_valid_version_1_certificate_is_accepted() {
    let root = Party::authority("root", None);
    let old_root = Party::version_1("old", None);
    let intermediate = Party::authority("intermediate", Some(&root));
    for (issuer, trusted) in [
        (&root, &root),
        (&old_root, &old_root),
        (&intermediate, &root),
    ] {
        let leaf = Party::version_1(HOST, Some(issuer));
        assert_eq!(accepted(&leaf, &[&leaf, issuer], trusted).await, [true; 4]);
    }
    let pinned = Party::version_1(HOST, Some(&root));
    assert_eq!(accepted(&pinned, &[&pinned], &pinned).await, [true; 4]);
}

#[tokio::test]
async fn forged_expired_and_foreign_version_1_certificates_are_refused() {
    let root = Party::authority("root", None);
    let other = Party::authority("other", None);
    let valid_in = |year| {
        let party = Party::new(HOST, Some(&root), |params| {
            params.not_before = date_time_ymd(year, 1, 1);
            params.not_after = date_time_ymd(year, 2, 1);
        });
        party.into_version_1(Some(&root))
    };
    let mut renamed = Party::version_1("z.b.test", Some(&root));
    let mut der = renamed.der.to_vec();
    let name = der.windows(8).position(|text| text == b"z.b.test").unwrap();
    der[name] = b'a';
    renamed.der = der.into();
    let forged = Party::new(HOST, Some(&root), |_| {}).into_version_1(Some(&other));
    for (what, leaf) in [
        ("expired", valid_in(2001)),
        ("not yet valid", valid_in(3001)),
        ("changed after signing", renamed),
        ("signed with another key", forged),
        ("foreign", Party::version_1(HOST, Some(&other))),
        ("self-signed", Party::version_1(HOST, None)),
    ] {
        let results = accepted(&leaf, &[&leaf, &other], &root).await;
        assert_eq!(results, [false; 4], "{what}");
    }
}

#[tokio::test]
async fn a_version_1_certificate_needs_its_private_key_and_a_matching_server_name() {
    let root = Party::authority("root", None);
    let [leaf, other] = [HOST, "c.test"].map(|name| Party::version_1(name, Some(&root)));
    assert_eq!(accepted(&other, &[&leaf], &root).await, [false; 4]);
    assert_eq!(
        accepted(&other, &[&other], &root).await,
        [true, true, false, false]
    );
}

#[tokio::test]
async fn an_issued_version_1_certificate_is_not_an_authority() {
    let root = Party::authority("root", None);
    let user = Party::version_1("user", Some(&root));
    for leaf in [
        Party::version_1(HOST, Some(&user)),
        Party::new(HOST, Some(&user), |_| {}),
    ] {
        for trusted in [&root, &user] {
            assert_eq!(accepted(&leaf, &[&leaf, &user], trusted).await, [false; 4]);
        }
    }
}
