//! One signing key of an identity provider, read from a JSON Web Key (RFC 7517, RFC 7518).

use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED, ParsedPublicKey};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use jsonwebtoken::{
    Algorithm, AlgorithmFamily, DecodingKey, EncodingKey, Header, Validation,
    errors::{Error, ErrorKind},
    jwk::Jwk,
};
use serde::Deserialize;
use serde_json::Value;

/// The parameters of a key that are unsigned numbers in base64url.
const NUMBERS: [&str; 4] = ["n", "e", "x", "y"];

/// The fields of a token's header that select its key.
#[derive(Deserialize)]
pub(super) struct TokenHeader {
    alg: String,
    pub(super) kid: Option<String>,
    crit: Option<Value>,
}

impl TokenHeader {
    pub(super) fn of(token: &str) -> Option<TokenHeader> {
        let (header, _) = token.split_once('.')?;
        let header: TokenHeader = serde_json::from_slice(&decode(header)?).ok()?;
        (header.alg != "none").then_some(header)
    }
}

/// Why a key of the key set cannot verify tokens.
#[derive(Debug, thiserror::Error)]
pub(super) enum UnusableKey {
    #[error("its {0} is not base64url")]
    Encoding(&'static str),
    #[error("it is not a public key")]
    Secret,
    #[error(transparent)]
    Fields(#[from] serde_json::Error),
    #[error(transparent)]
    Library(#[from] Error),
    #[error("it is not a point on its curve")]
    Point,
}

#[derive(Clone)]
pub(super) enum SigningKey {
    Library(DecodingKey),
    /// A key for ES512, which jsonwebtoken 12 lacks.
    P521(ParsedPublicKey),
}

impl SigningKey {
    /// Reads a public key. Like Kafka, accepts numbers with base64 padding, and with other leading
    /// zeros than RFC 7518 prescribes, as Java's `BigInteger.toByteArray` writes them.
    pub(super) fn parse(jwk: &Value) -> Result<SigningKey, UnusableKey> {
        let mut jwk = jwk.clone();
        let width = match jwk["crv"].as_str() {
            Some("P-256" | "Ed25519") => 32,
            Some("P-384") => 48,
            Some("P-521") => 66,
            Some(_) | None => 0,
        };
        let mut point = vec![4]; // The prefix of an uncompressed point (SEC 1, 2.3.3).
        for name in NUMBERS {
            let Some(text) = jwk[name].as_str() else {
                continue;
            };
            let bytes = decode(text).ok_or(UnusableKey::Encoding(name))?;
            let digits = &bytes[bytes.iter().take_while(|byte| **byte == 0).count()..];
            let number = [&vec![0; usize::saturating_sub(width, digits.len())], digits].concat();
            jwk[name] = BASE64_URL_SAFE_NO_PAD.encode(&number).into();
            point.extend(number);
        }
        if jwk["kty"] == "EC" && jwk["crv"] == "P-521" {
            let key = ParsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, point);
            return key.map(SigningKey::P521).map_err(|_| UnusableKey::Point);
        }
        let jwk = Jwk::deserialize(&jwk)?;
        match DecodingKey::from_jwk(&jwk)? {
            key if key.family() == AlgorithmFamily::Hmac => Err(UnusableKey::Secret),
            key => Ok(SigningKey::Library(key)),
        }
    }

    /// Checks a token's signature and claims, and returns the claims. The key decides which algorithms
    /// are acceptable, never the token.
    pub(super) fn verify(&self, token: &str, rules: &Validation) -> Result<Value, Error> {
        let key = match self {
            SigningKey::Library(key) => return decode_claims(token, key, rules),
            SigningKey::P521(key) => key,
        };
        let header =
            TokenHeader::of(token).filter(|header| header.alg == "ES512" && header.crit.is_none());
        header.ok_or(ErrorKind::InvalidAlgorithm)?;
        let (signed, signature) = token.rsplit_once('.').ok_or(ErrorKind::InvalidToken)?;
        let signature = decode(signature).ok_or(ErrorKind::InvalidToken)?;
        key.verify_sig(signed.as_bytes(), &signature)
            .map_err(|_| ErrorKind::InvalidSignature)?;
        let claims = signed
            .split_once('.')
            .and_then(|(_, claims)| decode(claims));
        let claims: Value = serde_json::from_slice(&claims.ok_or(ErrorKind::InvalidToken)?)?;
        // The library checks claims only together with a signature, so sign the verified claims
        // again. This secret protects nothing.
        let secret = [0; 32];
        let header = Header::new(Algorithm::HS256);
        let token = jsonwebtoken::encode(&header, &claims, &EncodingKey::from_secret(&secret)?)?;
        decode_claims(&token, &DecodingKey::from_secret(&secret)?, rules)
    }
}

fn decode_claims(token: &str, key: &DecodingKey, rules: &Validation) -> Result<Value, Error> {
    let validation = Validation {
        algorithms: key.family().algorithms().to_vec(),
        ..rules.clone()
    };
    Ok(jsonwebtoken::decode(token, key, &validation)?.claims)
}

fn decode(text: &str) -> Option<Vec<u8>> {
    BASE64_URL_SAFE_NO_PAD
        .decode(text.trim_end_matches('='))
        .ok()
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::{
        rand::SystemRandom,
        signature::{ECDSA_P521_SHA512_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _},
    };
    use serde_json::json;

    use super::*;

    #[test]
    fn an_es512_token_needs_its_keys_signature_and_valid_claims() {
        let encode = |bytes: &[u8]| BASE64_URL_SAFE_NO_PAD.encode(bytes);
        let generate = || EcdsaKeyPair::generate(&ECDSA_P521_SHA512_FIXED_SIGNING).unwrap();
        let pair = generate();
        let (x, y) = pair.public_key().as_ref()[1..].split_at(66);
        let x = encode(&[&[0], x].concat()) + "=";
        let jwk = json!({"kty": "EC", "crv": "P-521", "x": x, "y": encode(y)});
        let key = SigningKey::parse(&jwk).unwrap();
        let is_valid = |signer: &EcdsaKeyPair, alg: &str, expires_in: i64| {
            let expiry = jsonwebtoken::get_current_timestamp().saturating_add_signed(expires_in);
            let parts = [json!({"alg": alg}), json!({"exp": expiry})];
            let signed = parts
                .map(|part| encode(part.to_string().as_bytes()))
                .join(".");
            let signature = signer
                .sign(&SystemRandom::new(), signed.as_bytes())
                .unwrap();
            let token = format!("{signed}.{}", encode(signature.as_ref()));
            key.verify(&token, &Validation::default()).is_ok()
        };
        assert!(is_valid(&pair, "ES512", 600));
        assert!(!is_valid(&pair, "ES512", -600));
        assert!(!is_valid(&pair, "HS256", 600));
        assert!(!is_valid(&generate(), "ES512", 600));
    }
}
