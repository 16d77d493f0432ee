//! SASL/PLAIN (RFC 4616), with users from the `user_<name>` options of the JAAS config.

use std::collections::BTreeMap;

use aws_lc_rs::{
    constant_time::verify_slices_are_equal,
    digest::{SHA256, SHA256_OUTPUT_LEN, digest},
};

use ottla_types::SecretBytes;

use crate::{
    error::{AuthError, check_authorization_id},
    properties::Properties,
};

/// Password digests by user name. Comparing digests hides the length of a password.
#[derive(Debug, Default)]
pub(crate) struct Passwords(BTreeMap<String, SecretBytes>);

impl Passwords {
    /// Returns the users in JAAS options, or `None` if there are none.
    pub(crate) fn from_options(options: &Properties) -> Option<Passwords> {
        let users = options.iter().filter_map(|(key, password)| {
            Some((key.strip_prefix("user_")?.to_owned(), hash(password)))
        });
        Some(Passwords(users.collect())).filter(|passwords| !passwords.0.is_empty())
    }

    pub(crate) fn verify(&self, user: &str, password: &str) -> bool {
        let expected = self.0.get(user).map(|hash| hash.0.as_slice());
        let equal = verify_slices_are_equal(
            &hash(password).0,
            expected.unwrap_or(&[0; SHA256_OUTPUT_LEN]),
        );
        equal.is_ok() && expected.is_some() && !password.is_empty()
    }

    /// Verifies a client's message and returns the user name.
    pub(crate) fn authenticate<'a>(&self, message: &'a str) -> Result<&'a str, AuthError> {
        let fields: Vec<&str> = message.splitn(4, '\0').collect();
        let [authorization_id, user, password] = fields[..] else {
            return Err(AuthError::new("malformed PLAIN message"));
        };
        check_authorization_id(authorization_id, user)?;
        self.verify(user, password)
            .then_some(user)
            .ok_or_else(|| AuthError::invalid_credentials(user))
    }
}

fn hash(password: &str) -> SecretBytes {
    SecretBytes(digest(&SHA256, password.as_bytes()).as_ref().to_vec())
}
