//! SCRAM key derivation (RFC 5802, section 3).

use std::{num::NonZeroU32, ops::RangeInclusive};

use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};

use ottla_types::{ScramCredential, ScramMechanism, SecretBytes};

/// The iteration counts that Kafka accepts for a credential.
pub const ITERATIONS: RangeInclusive<u32> = 4096..=16384;

/// Returns the length of the mechanism's keys and salted passwords.
pub fn key_bytes(mechanism: ScramMechanism) -> usize {
    algorithms(mechanism).0.digest_algorithm().output_len()
}

/// Derives the salted password that AlterUserScramCredentials carries.
pub fn salted_password(
    mechanism: ScramMechanism,
    password: &str,
    salt: &[u8],
    iterations: u32,
) -> Vec<u8> {
    let mut salted = vec![0; key_bytes(mechanism)];
    let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
    pbkdf2::derive(
        algorithms(mechanism).1,
        iterations,
        salt,
        password.as_bytes(),
        &mut salted,
    );
    salted
}

/// Derives the credential that a server stores from a salted password.
pub fn credential(
    mechanism: ScramMechanism,
    salted_password: &[u8],
    salt: &[u8],
    iterations: u32,
) -> ScramCredential {
    ScramCredential {
        salt: salt.to_vec(),
        iterations,
        stored_key: SecretBytes(hash(
            mechanism,
            &sign(mechanism, salted_password, "Client Key"),
        )),
        server_key: SecretBytes(sign(mechanism, salted_password, "Server Key")),
    }
}

/// Returns 32 random letters and digits, for use as a nonce, salt or generated password.
pub fn random_text() -> String {
    let mut bytes = [0; 24];
    aws_lc_rs::rand::fill(&mut bytes).expect("AWS-LC aborts instead of returning without entropy");
    BASE64_URL_SAFE_NO_PAD
        .encode(bytes)
        .replace('-', "0")
        .replace('_', "1")
}

pub(super) fn sign(mechanism: ScramMechanism, key: &[u8], message: &str) -> Vec<u8> {
    hmac::sign(
        &hmac::Key::new(algorithms(mechanism).0, key),
        message.as_bytes(),
    )
    .as_ref()
    .to_vec()
}

pub(super) fn hash(mechanism: ScramMechanism, bytes: &[u8]) -> Vec<u8> {
    digest::digest(algorithms(mechanism).0.digest_algorithm(), bytes)
        .as_ref()
        .to_vec()
}

fn algorithms(mechanism: ScramMechanism) -> (hmac::Algorithm, pbkdf2::Algorithm) {
    match mechanism {
        ScramMechanism::Sha256 => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
        ScramMechanism::Sha512 => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
    }
}
