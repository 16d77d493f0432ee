//! Fuzzes the header and claims of a JSON Web Token.
//!
//! The target signs its input with a key that the server trusts. Otherwise no mutation would get
//! past the signature check.

use std::sync::LazyLock;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use serde_json::{Value, json};

use ottla_security::{ListenerSecurity, Properties, SecurityProtocol};

use crate::{allocations::within, seeds::Seed};

static SERVER: LazyLock<(ListenerSecurity, Ed25519KeyPair)> = LazyLock::new(|| {
    let key = Ed25519KeyPair::generate().unwrap();
    let jwk =
        json!({"kty": "OKP", "crv": "Ed25519", "kid": "1", "x": BASE64.encode(key.public_key())});
    let file = tempfile::NamedTempFile::new().unwrap();
    serde_json::to_writer(&file, &json!({"keys": [jwk]})).unwrap();
    let url = format!("file:{}", file.path().display());
    let properties = Properties::from_iter([
        ("sasl.enabled.mechanisms", "OAUTHBEARER"),
        ("sasl.oauthbearer.jwks.endpoint.url", &url),
        ("sasl.oauthbearer.expected.issuer", "issuer"),
        ("sasl.oauthbearer.expected.audience", "kafka"),
    ]);
    let server = ListenerSecurity::new(&properties, "A", SecurityProtocol::SaslPlaintext).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.unwrap().block_on(server.load_keys()).unwrap();
    (server, key)
});

/// Takes the first line as the header and the rest as the claims.
pub fn run(input: &[u8]) {
    is_accepted(input);
}

fn is_accepted(input: &[u8]) -> bool {
    let (server, key) = &*SERVER;
    let verify = |token: &str| server.sasl().unwrap().verify_token(token);
    let (header, claims) =
        input.split_at(input.iter().position(|byte| *byte == b'\n').unwrap_or(0));
    let message = format!("{}.{}", BASE64.encode(header), BASE64.encode(claims));
    let token = format!("{message}.{}", BASE64.encode(key.sign(message.as_bytes())));
    let Ok(login) = within(512 * input.len() + (1 << 20), || verify(&token)) else {
        return false;
    };
    assert!(
        verify(&format!("{message}.")).is_err(),
        "accepted a token without its signature"
    );
    let claims: Value = serde_json::from_slice(claims).unwrap();
    assert_eq!(claims["sub"], login.principal.name());
    assert!(
        claims["exp"].as_f64().unwrap() > 1.7e9,
        "accepted an expired token"
    );
    for (name, expected) in [("iss", json!("issuer")), ("aud", json!("kafka"))] {
        let is_listed = claims[name]
            .as_array()
            .is_some_and(|list| list.contains(&expected));
        assert!(
            claims[name] == expected || is_listed,
            "accepted a wrong {name}"
        );
    }
    true
}

/// Returns valid tokens.
#[must_use]
pub fn seeds() -> Vec<Seed> {
    let seeds = [
        (
            "short",
            r#"{"alg":"EdDSA"}"#,
            r#""aud":"kafka","exp":4100000000"#,
        ),
        (
            "long",
            r#"{"alg":"EdDSA","kid":"1","typ":"JWT"}"#,
            r#""aud":["a","kafka"],"exp":4.1e9,"nbf":1,"roles":{"a":[null,"\u00e9"]}"#,
        ),
    ];
    let seeds = seeds.map(|(name, header, claims)| {
        let input = format!("{header}\n{{\"sub\":\"alice\",\"iss\":\"issuer\",{claims}}}");
        assert!(is_accepted(input.as_bytes()), "{name}");
        (name.to_owned(), input.into_bytes())
    });
    seeds.into()
}
