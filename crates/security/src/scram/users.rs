//! Finds a user's SCRAM credential in the cluster metadata or among the configured initial users.

use std::collections::BTreeMap;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use base64::{Engine as _, prelude::BASE64_STANDARD};

use ottla_types::{ScramCredential, ScramMechanism, ScramUser, ScramUsers, SecretBytes};

use super::keys::{ITERATIONS, credential, key_bytes, random_text, salted_password, sign};
use crate::{error::SettingError, properties::Properties, protocol::Mechanism};

const SYNTAX: &str =
    "expected SCRAM-SHA-256=[name=...,password=...] or SCRAM-SHA-512=[...], separated by commas";
/// The characters of text salts. The Java client uses only the first 36.
const SALT_ALPHABET: &[u8] = b"0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";

/// The node-local part of the SCRAM user database.
#[derive(Debug, Default)]
pub(crate) struct Directory {
    initial: BTreeMap<String, ScramUser>,
    /// The decoy key used until the cluster metadata has one.
    decoy_key: SecretBytes,
}

impl Directory {
    pub(crate) fn new(properties: &Properties) -> Result<Directory, SettingError> {
        Ok(Directory {
            initial: initial_users(properties)?,
            decoy_key: SecretBytes(random_text().into_bytes()),
        })
    }

    /// Returns the user's credential. An unknown user gets a decoy that no password matches.
    pub(super) fn lookup(
        &self,
        cluster: &ScramUsers,
        name: &str,
        mechanism: ScramMechanism,
    ) -> ScramCredential {
        let decoy = self.decoy(cluster, name, mechanism);
        let user = cluster.users.get(name).or(self.initial.get(name));
        user.and_then(|user| user.credentials.get(&mechanism))
            .unwrap_or(&decoy)
            .clone()
    }

    pub(crate) fn verify(
        &self,
        cluster: &ScramUsers,
        name: &str,
        password: &str,
        mechanism: ScramMechanism,
    ) -> bool {
        let ScramCredential {
            salt,
            iterations,
            stored_key,
            ..
        } = self.lookup(cluster, name, mechanism);
        let salted = salted_password(mechanism, password, &salt, iterations);
        let derived = credential(mechanism, &salted, &salt, iterations);
        verify_slices_are_equal(&derived.stored_key.0, &stored_key.0).is_ok()
    }

    /// Derives a stable salt from the name. Its length, alphabet and iteration count imitate a real
    /// credential, because each admin client has its own salt format.
    fn decoy(
        &self,
        cluster: &ScramUsers,
        name: &str,
        mechanism: ScramMechanism,
    ) -> ScramCredential {
        let key = cluster.decoy_key.as_ref().unwrap_or(&self.decoy_key);
        let derive = |purpose| {
            sign(
                ScramMechanism::Sha512,
                &key.0,
                &format!("{purpose},{},{name}", mechanism.name()),
            )
        };
        // Rendezvous selection: adding or deleting one user changes the model of few decoys.
        let selector = derive("model");
        let users = if cluster.users.is_empty() {
            &self.initial
        } else {
            &cluster.users
        };
        let models = users
            .values()
            .filter_map(|user| user.credentials.get(&mechanism))
            .take(256);
        let model = models.min_by_key(|model| {
            model
                .server_key
                .0
                .first_chunk::<4>()
                .zip(selector.first_chunk())
                .map(|(a, b)| u32::from_be_bytes(*a) ^ u32::from_be_bytes(*b))
        });
        let mut salt = derive("salt");
        if let Some(model) = model {
            salt.truncate(model.salt.len());
            let mut alphabets = [16, 36, 62]
                .map(|length| &SALT_ALPHABET[..length])
                .into_iter();
            if let Some(alphabet) =
                alphabets.find(|alphabet| model.salt.iter().all(|byte| alphabet.contains(byte)))
            {
                salt.iter_mut()
                    .for_each(|byte| *byte = alphabet[usize::from(*byte) % alphabet.len()]);
            }
        }
        // Logging in would take a hash preimage of all zeros.
        let unusable = SecretBytes(vec![0; key_bytes(mechanism)]);
        ScramCredential {
            salt,
            iterations: model.map_or(*ITERATIONS.start(), |model| model.iterations),
            stored_key: unusable.clone(),
            server_key: unusable,
        }
    }
}

/// Parses `ottla.scram.initial.users`, a list in the syntax of `kafka-storage.sh --add-scram`.
pub fn initial_users(properties: &Properties) -> Result<BTreeMap<String, ScramUser>, SettingError> {
    const KEY: &str = "ottla.scram.initial.users";
    let mut users = BTreeMap::<String, ScramUser>::new();
    let mut text = properties.get(KEY).unwrap_or_default();
    while !text.is_empty() {
        let (mechanism, fields) =
            parse_entry(&mut text).ok_or_else(|| properties.error(KEY, SYNTAX))?;
        let name = fields
            .get("name")
            .ok_or_else(|| properties.error(KEY, SYNTAX))?;
        let credential =
            parse_credential(mechanism, &fields).map_err(|reason| properties.error(KEY, reason))?;
        users
            .entry(name.to_owned())
            .or_default()
            .credentials
            .insert(mechanism, credential);
    }
    Ok(users)
}

/// Removes one `MECHANISM=[key=value,key="value"]` from the start of `text`.
fn parse_entry(text: &mut &str) -> Option<(ScramMechanism, Properties)> {
    const FIELDS: [&str; 5] = ["name", "password", "iterations", "salt", "saltedpassword"];
    let (mechanism, mut rest) = text.split_once("=[")?;
    let Ok(Mechanism::Scram(mechanism)) = mechanism.trim().parse() else {
        return None;
    };
    let mut fields = Vec::new();
    while !rest.starts_with(']') {
        let (key, tail) = rest
            .trim_start_matches([',', ' '])
            .split_once('=')
            .filter(|(key, _)| FIELDS.contains(key))?;
        let (value, tail) = match tail.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"')?,
            None => tail.split_at(tail.find([',', ']'])?),
        };
        fields.push((key, value));
        rest = tail;
    }
    *text = rest[1..].trim_start_matches(',').trim_start();
    Some((mechanism, fields.into_iter().collect()))
}

fn parse_credential(
    mechanism: ScramMechanism,
    fields: &Properties,
) -> Result<ScramCredential, &'static str> {
    let iterations = fields
        .parse("iterations", "4096")
        .ok()
        .filter(|count| ITERATIONS.contains(count));
    let iterations = iterations.ok_or("iterations must be from 4096 to 16384")?;
    let decode = |key| {
        fields
            .get(key)
            .map(|text| BASE64_STANDARD.decode(text))
            .transpose()
            .map_err(|_| "salt and saltedpassword must be base64")
    };
    let (salted, salt) = match (
        fields.get("password"),
        decode("saltedpassword")?,
        decode("salt")?,
    ) {
        (Some(password), None, salt) => {
            let salt = salt.unwrap_or_else(|| random_text().into_bytes());
            (
                salted_password(mechanism, password, &salt, iterations),
                salt,
            )
        }
        (None, Some(salted), Some(salt)) if salted.len() == key_bytes(mechanism) => (salted, salt),
        _ => return Err("each user needs either a password, or a salt and a saltedpassword"),
    };
    Ok(credential(mechanism, &salted, &salt, iterations))
}
