//! The four messages of a SCRAM exchange (RFC 5802, section 7).

use aws_lc_rs::constant_time::verify_slices_are_equal;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use secrecy::{ExposeSecret as _, SecretString};

use ottla_types::{ScramMechanism, ScramUsers};

use super::{
    keys::{ITERATIONS, credential, hash, random_text, salted_password, sign},
    users::{Directory, Proof},
};
use crate::error::{AuthError, check_authorization_id};

/// The state of a server that has sent its first message.
pub(crate) struct ServerFirst {
    mechanism: ScramMechanism,
    pub(crate) user: String,
    /// The base64 GS2 header, which the client's final message must repeat.
    binding: String,
    client_nonce: String,
    nonce: String,
    /// The first two messages, which both signatures cover.
    transcript: String,
    credential: ottla_types::ScramCredential,
}

impl ServerFirst {
    /// Handles the client's first message and returns the challenge.
    pub(crate) fn new(
        mechanism: ScramMechanism,
        message: &str,
        directory: &Directory,
        users: &ScramUsers,
    ) -> Result<(ServerFirst, String), AuthError> {
        let rest = message.strip_prefix("n,").or(message.strip_prefix("y,"));
        let (authorization, bare) = rest
            .and_then(|rest| rest.split_once(','))
            .ok_or_else(malformed)?;
        let mut fields = bare.split(',');
        let name = field(&mut fields, "n=")?;
        let client_nonce = field(&mut fields, "r=")?;
        if !authorization.is_empty() {
            check_authorization_id(
                authorization.strip_prefix("a=").ok_or_else(malformed)?,
                name,
            )?;
        }
        if fields.any(|extension| extension.eq_ignore_ascii_case("tokenauth=true")) {
            return Err(AuthError::new("delegation tokens are not supported"));
        }
        let user = name.replace("=2C", ",").replace("=3D", "=");
        if escape(&user) != name {
            return Err(AuthError::new(
                "the client did not escape = in the SCRAM user name",
            ));
        }
        let credential = directory.lookup(users, &user, mechanism);
        let nonce = format!("{client_nonce}{}", random_text());
        let challenge = format!(
            "r={nonce},s={},i={}",
            BASE64_STANDARD.encode(&credential.salt),
            credential.iterations
        );
        let state = ServerFirst {
            mechanism,
            user,
            binding: BASE64_STANDARD.encode(&message[..message.len() - bare.len()]),
            client_nonce: client_nonce.to_owned(),
            nonce,
            transcript: format!("{bare},{challenge}"),
            credential,
        };
        Ok((state, challenge))
    }

    /// Returns the credential that [`Self::finish`] has verified, unless it was replaced or deleted
    /// during the exchange.
    pub(crate) fn proof(
        &self,
        directory: &Directory,
        users: &ScramUsers,
    ) -> Result<Proof, AuthError> {
        let mut proof = Proof::new(self.mechanism, self.credential.clone(), &self.user, users);
        if directory.is_current(users, &self.user, &mut proof) {
            Ok(proof)
        } else {
            Err(AuthError::invalid_credentials(&self.user))
        }
    }

    /// Verifies the client's final message and returns the server's.
    pub(crate) fn finish(&self, message: &str) -> Result<String, AuthError> {
        let (unsigned, proof) = message.rsplit_once(",p=").ok_or_else(malformed)?;
        let proof = BASE64_STANDARD.decode(proof).map_err(|_| malformed())?;
        let mut fields = unsigned.split(',');
        let binding = field(&mut fields, "c=")?;
        let nonce = field(&mut fields, "r=")?;
        // librdkafka before 2.6.1 repeats its own nonce in front of the combined one.
        let nonce_matches = nonce
            .strip_suffix(&self.nonce)
            .is_some_and(|extra| extra.is_empty() || extra == self.client_nonce);
        if binding != self.binding || !nonce_matches {
            return Err(AuthError::new(
                "the SCRAM nonce or header changed during the exchange",
            ));
        }
        let transcript = format!("{},{unsigned}", self.transcript);
        let stored_key = &self.credential.stored_key.0;
        let client_key = xor(&proof, &sign(self.mechanism, stored_key, &transcript));
        if proof.len() != stored_key.len()
            || verify_slices_are_equal(&hash(self.mechanism, &client_key), stored_key).is_err()
        {
            return Err(AuthError::invalid_credentials(&self.user));
        }
        Ok(verifier(
            self.mechanism,
            &self.credential.server_key.0,
            &transcript,
        ))
    }
}

/// The state of a client that has sent its first message.
pub(crate) struct ClientFirst {
    mechanism: ScramMechanism,
    password: SecretString,
    nonce: String,
    bare: String,
}

impl ClientFirst {
    /// Returns the state and the client's first message.
    pub(crate) fn new(
        mechanism: ScramMechanism,
        user: &str,
        password: SecretString,
    ) -> (ClientFirst, String) {
        let nonce = random_text();
        let bare = format!("n={},r={nonce}", escape(user));
        let message = format!("n,,{bare}");
        (
            ClientFirst {
                mechanism,
                password,
                nonce,
                bare,
            },
            message,
        )
    }

    /// Returns the client's final message and the final message expected from the server.
    pub(crate) fn finish(&self, challenge: &str) -> Result<(String, String), AuthError> {
        let mut fields = challenge.split(',');
        let nonce = field(&mut fields, "r=")?;
        let salt = BASE64_STANDARD
            .decode(field(&mut fields, "s=")?)
            .map_err(|_| malformed())?;
        let iterations = field(&mut fields, "i=")?.parse().map_err(|_| malformed())?;
        if !nonce.starts_with(&self.nonce) || !ITERATIONS.contains(&iterations) {
            return Err(AuthError::new(
                "the server sent an invalid SCRAM nonce or iteration count",
            ));
        }
        let mechanism = self.mechanism;
        let salted = salted_password(mechanism, self.password.expose_secret(), &salt, iterations);
        let keys = credential(mechanism, &salted, &salt, iterations);
        let unsigned = format!("c={},r={nonce}", BASE64_STANDARD.encode("n,,"));
        let transcript = format!("{},{challenge},{unsigned}", self.bare);
        let proof = xor(
            &sign(mechanism, &salted, "Client Key"),
            &sign(mechanism, &keys.stored_key.0, &transcript),
        );
        Ok((
            format!("{unsigned},p={}", BASE64_STANDARD.encode(proof)),
            verifier(mechanism, &keys.server_key.0, &transcript),
        ))
    }
}

fn verifier(mechanism: ScramMechanism, server_key: &[u8], transcript: &str) -> String {
    format!(
        "v={}",
        BASE64_STANDARD.encode(sign(mechanism, server_key, transcript))
    )
}

fn field<'a>(
    fields: &mut impl Iterator<Item = &'a str>,
    prefix: &str,
) -> Result<&'a str, AuthError> {
    let value = fields.next().and_then(|field| field.strip_prefix(prefix));
    value
        .filter(|value| !value.is_empty())
        .ok_or_else(malformed)
}

fn escape(user: &str) -> String {
    user.replace('=', "=3D").replace(',', "=2C")
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter()
        .zip(right)
        .map(|(left, right)| left ^ right)
        .collect()
}

fn malformed() -> AuthError {
    AuthError::new("malformed SCRAM message")
}
