//! Finds a user's SCRAM credential in the cluster metadata or among the configured initial users.

use std::collections::BTreeMap;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use secrecy::{ExposeSecret as _, SecretString};

use ottla_types::{ScramCredential, ScramMechanism, ScramUser, ScramUsers, SecretBytes};

use super::keys::{ITERATIONS, credential, key_bytes, random_text, salted_password, sign};
use crate::{error::SettingError, properties::Properties, protocol::Mechanism};

const KEY: &str = "ottla.scram.initial.users";
const SYNTAX: &str =
    "expected SCRAM-SHA-256=[name=...,password=...] or SCRAM-SHA-512=[...], separated by commas";
/// The characters of text salts. The Java client uses only the first 36.
const SALT_ALPHABET: &[u8] = b"0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";

/// The credential whose password a client has proved to know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proof {
    pub mechanism: ScramMechanism,
    /// Whether the user was in the cluster metadata, and not only in this node's configuration.
    pub is_stored: bool,
    credential: ScramCredential,
    /// Set once the password is known to be the one with which this node logs in.
    is_own: bool,
}

impl Proof {
    pub(super) fn new(
        mechanism: ScramMechanism,
        credential: ScramCredential,
        name: &str,
        cluster: &ScramUsers,
    ) -> Proof {
        Proof {
            is_stored: cluster.users.contains_key(name),
            is_own: false,
            mechanism,
            credential,
        }
    }
}

/// The node-local part of the SCRAM user database.
#[derive(Debug, Default)]
pub(crate) struct Directory {
    initial: BTreeMap<String, ScramUser>,
    /// The names and passwords of the initial users that have one in clear text.
    initial_passwords: Vec<(String, SecretString)>,
    /// The names and passwords with which this node logs in to other nodes.
    pub(crate) own_passwords: Vec<(String, SecretString)>,
    /// The key for deriving fake salts for unknown users, used until the cluster metadata has one.
    decoy_key: SecretBytes,
}

impl Directory {
    pub(crate) fn new(properties: &Properties) -> Result<Directory, SettingError> {
        let passwords = entries(properties).filter_map(|(_, fields)| {
            Some((
                fields.get("name")?.to_owned(),
                fields.get("password")?.into(),
            ))
        });
        Ok(Directory {
            initial: initial_users(properties)?,
            initial_passwords: passwords.collect(),
            own_passwords: Vec::new(),
            decoy_key: SecretBytes(random_text().into_bytes()),
        })
    }

    /// Returns the user's credential. An unknown user gets a decoy that no password matches
    /// (guarantee `access-control`).
    pub(super) fn lookup(
        &self,
        cluster: &ScramUsers,
        name: &str,
        mechanism: ScramMechanism,
    ) -> ScramCredential {
        let decoy = self.decoy(cluster, name, mechanism);
        self.find(cluster, name, mechanism)
            .unwrap_or(&decoy)
            .clone()
    }

    fn find<'a>(
        &'a self,
        cluster: &'a ScramUsers,
        name: &str,
        mechanism: ScramMechanism,
    ) -> Option<&'a ScramCredential> {
        let user = cluster.users.get(name).or(self.initial.get(name))?;
        user.credentials.get(&mechanism)
    }

    pub(crate) fn verify(
        &self,
        cluster: &ScramUsers,
        name: &str,
        password: &str,
        mechanism: ScramMechanism,
    ) -> bool {
        is_password(mechanism, &self.lookup(cluster, name, mechanism), password)
    }

    /// Returns whether the credential in `proof` is neither deleted nor changed. See
    /// [`crate::SaslServer::is_current`].
    pub(crate) fn is_current(&self, cluster: &ScramUsers, name: &str, proof: &mut Proof) -> bool {
        let Some(current) = self.find(cluster, name, proof.mechanism) else {
            return false;
        };
        if proof.is_own || *current == proof.credential {
            return true;
        }
        let is_own = self.is_own(name, proof);
        // Each node salts an initial password differently, and the metadata keeps one node's
        // credential. So two different credentials may still have the same password.
        let is_same = passwords_of(&self.initial_passwords, name).any(|password| {
            let mut both = [&proof.credential, current].into_iter();
            both.all(|credential| is_password(proof.mechanism, credential, password))
        });
        proof.is_own = is_own;
        if is_same {
            proof.credential.clone_from(current);
        }
        is_own || is_same
    }

    /// Returns whether this node logs in with the same name and password.
    pub(crate) fn is_own(&self, name: &str, proof: &Proof) -> bool {
        passwords_of(&self.own_passwords, name)
            .any(|password| is_password(proof.mechanism, &proof.credential, password))
    }

    /// Returns a fake credential for `name`, so that a client cannot tell whether the user exists.
    /// The salt is derived from the name. Its length and alphabet, and the iteration count, imitate
    /// a real credential, because each admin client has its own salt format.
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
        // Choose the real credential to imitate by rendezvous hashing, so that adding or deleting
        // one user changes few of the fake credentials.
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
        // No password matches these keys: that would need an input whose hash is all zeros.
        let unusable = SecretBytes(vec![0; key_bytes(mechanism)]);
        ScramCredential {
            salt,
            iterations: model.map_or(*ITERATIONS.start(), |model| model.iterations),
            stored_key: unusable.clone(),
            server_key: unusable,
        }
    }
}

fn passwords_of<'a>(
    all: &'a [(String, SecretString)],
    name: &'a str,
) -> impl Iterator<Item = &'a str> {
    let named = all.iter().filter(move |(user, _)| user == name);
    named.map(|(_, password)| password.expose_secret())
}

fn is_password(mechanism: ScramMechanism, stored: &ScramCredential, password: &str) -> bool {
    let salted = salted_password(mechanism, password, &stored.salt, stored.iterations);
    let derived = credential(mechanism, &salted, &stored.salt, stored.iterations);
    verify_slices_are_equal(&derived.stored_key.0, &stored.stored_key.0).is_ok()
}

/// Formats an entry of `ottla.scram.initial.users` that has only the stored key and the server key,
/// so that reading it does not allow a login. A salted password would: it is all that a SCRAM
/// client needs (RFC 5802, section 3).
pub fn initial_user_entry(mechanism: ScramMechanism, name: &str, password: &str) -> String {
    let salt = random_text().into_bytes();
    let iterations = *ITERATIONS.start();
    let salted = salted_password(mechanism, password, &salt, iterations);
    let keys = credential(mechanism, &salted, &salt, iterations);
    let [salt, stored, server] =
        [&salt, &keys.stored_key.0, &keys.server_key.0].map(|bytes| BASE64_STANDARD.encode(bytes));
    let mechanism = mechanism.name();
    format!("{mechanism}=[name={name},salt={salt},storedkey={stored},serverkey={server}]")
}

/// Parses `ottla.scram.initial.users`, a list in the syntax of `kafka-storage.sh --add-scram`.
///
/// # Errors
/// An entry is malformed, has no name, or has an invalid credential.
pub fn initial_users(properties: &Properties) -> Result<BTreeMap<String, ScramUser>, SettingError> {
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

/// Returns whether `credential` verifies the login that `ottla.scram.initial.users` gives a user.
/// The call can take milliseconds of CPU time.
pub fn is_initial_credential(
    properties: &Properties,
    name: &str,
    mechanism: ScramMechanism,
    credential: &ScramCredential,
) -> bool {
    let named = entries(properties)
        .filter(|(listed, fields)| *listed == mechanism && fields.get("name") == Some(name));
    named
        .last()
        .is_some_and(|(_, fields)| match fields.get("password") {
            // A password gets another salt each time it is parsed.
            Some(password) if fields.get("salt").is_none() => {
                is_password(mechanism, credential, password)
            }
            _ => parse_credential(mechanism, &fields).is_ok_and(|listed| listed == *credential),
        })
}

fn entries(properties: &Properties) -> impl Iterator<Item = (ScramMechanism, Properties)> {
    let mut text = properties.get(KEY).unwrap_or_default();
    std::iter::from_fn(move || parse_entry(&mut text))
}

/// Removes one `MECHANISM=[key=value,key="value"]` from the start of `text`.
fn parse_entry(text: &mut &str) -> Option<(ScramMechanism, Properties)> {
    const FIELDS: [&str; 7] = [
        "name",
        "password",
        "iterations",
        "salt",
        "saltedpassword",
        "storedkey",
        "serverkey",
    ];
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

/// Why the fields of a configured SCRAM user give no credential.
#[derive(Debug, thiserror::Error)]
enum CredentialError {
    #[error("iterations must be from 4096 to 16384")]
    IterationsOutOfRange,
    #[error("salts and keys must be base64")]
    NotBase64,
    #[error("storedkey and serverkey must have the length of the mechanism's hash")]
    WrongKeyLength,
    #[error(
        "each user needs a password, or a salt with a saltedpassword or with a storedkey and a serverkey"
    )]
    Incomplete,
}

fn parse_credential(
    mechanism: ScramMechanism,
    fields: &Properties,
) -> Result<ScramCredential, CredentialError> {
    let iterations = fields
        .parse("iterations", "4096")
        .ok()
        .filter(|count| ITERATIONS.contains(count));
    let iterations = iterations.ok_or(CredentialError::IterationsOutOfRange)?;
    let decode = |key| {
        fields
            .get(key)
            .map(|text| BASE64_STANDARD.decode(text))
            .transpose()
            .map_err(|_| CredentialError::NotBase64)
    };
    if let (Some(stored), Some(server), Some(salt)) =
        (decode("storedkey")?, decode("serverkey")?, decode("salt")?)
    {
        if [stored.len(), server.len()] != [key_bytes(mechanism); 2] {
            return Err(CredentialError::WrongKeyLength);
        }
        return Ok(ScramCredential {
            salt,
            iterations,
            stored_key: SecretBytes(stored),
            server_key: SecretBytes(server),
        });
    }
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
        _ => {
            return Err(CredentialError::Incomplete);
        }
    };
    Ok(credential(mechanism, &salted, &salt, iterations))
}

#[cfg(test)]
mod tests {
    use ottla_types::ScramMechanism::Sha256;

    use super::*;

    fn directory(entry: &str) -> Directory {
        Directory::new(&Properties::from_iter([(KEY, entry)])).unwrap()
    }

    /// Returns cluster metadata in which the user `a` has this password, or was deleted.
    fn cluster(password: Option<&str>) -> ScramUsers {
        let entry = password.map(|password| initial_user_entry(Sha256, "a", password));
        let mut users = directory(&entry.unwrap_or_default()).initial;
        users.entry("a".to_owned()).or_default();
        ScramUsers {
            users,
            decoy_key: None,
        }
    }

    #[test]
    fn an_initial_user_entry_with_only_stored_keys_verifies_its_password() {
        let directory = directory(&initial_user_entry(Sha256, "a", "right"));
        let verify = |password| directory.verify(&ScramUsers::default(), "a", password, Sha256);
        assert!(verify("right") && !verify("wrong"));
    }

    #[test]
    fn a_login_with_an_initial_password_ends_when_the_password_changes_or_the_user_is_deleted() {
        for (own, stored, expected) in [
            ("other", Some("initial"), true),
            ("other", Some("changed"), false),
            ("changed", Some("changed"), false),
            ("other", None, false),
            ("initial", Some("changed"), true),
            ("initial", None, false),
        ] {
            let mut directory = directory("SCRAM-SHA-256=[name=a,password=initial]");
            directory.own_passwords.push(("a".to_owned(), own.into()));
            let empty = ScramUsers::default();
            let stored = cluster(stored);
            let mut proof = Proof::new(Sha256, directory.lookup(&empty, "a", Sha256), "a", &empty);
            assert!(directory.is_current(&empty, "a", &mut proof));
            let checks = [(); 2].map(|()| directory.is_current(&stored, "a", &mut proof));
            assert_eq!(checks, [expected; 2], "{own}");
        }
    }
}
