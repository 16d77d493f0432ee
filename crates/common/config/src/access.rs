//! The settings of the authorizer and of client quotas.

use std::time::Duration;

use ottla_access::{Authorizer, Burst};

use crate::{error::ConfigError, sources::Site, statics::StaticConfig, text::parse_bool};

const CLASS: &str = "authorizer.class.name";
const SUPER_USERS: &str = "super.users";
const ALLOW_IF_NO_ACL: &str = "allow.everyone.if.no.acl.found";
const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// The burst allowances of client quotas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaConfig {
    /// The burst allowance for byte rate and request quotas, derived from `quota.window.*`. A
    /// client that is always at its quota keeps an allowance of `quota.window.size.seconds`.
    pub client: Burst,
    /// The allowance for controller mutations, derived from `controller.quota.window.*`.
    pub controller: Burst,
}

impl QuotaConfig {
    pub(crate) fn read(number: impl Fn(&str) -> u64) -> QuotaConfig {
        let sample = number("quota.window.size.seconds");
        let window =
            number("controller.quota.window.num") * number("controller.quota.window.size.seconds");
        QuotaConfig {
            client: Burst {
                initial: Duration::from_secs(sample * (number("quota.window.num") - 1)),
                sustained: Duration::from_secs(sample),
            },
            controller: Burst {
                initial: Duration::from_secs(window),
                sustained: Duration::from_secs(window),
            },
        }
    }
}

/// Returns the configured authorizer, or `None` if every client may do everything.
pub(crate) fn authorizer(statics: &StaticConfig) -> Result<Option<Authorizer>, ConfigError> {
    match statics.non_empty(CLASS) {
        None => return Ok(None),
        Some(STANDARD_AUTHORIZER) => {}
        Some(_) => {
            let reason =
                "Java classes cannot be loaded; only the built-in ACL authorizer is available";
            return Err(statics.error(CLASS, reason).accepted(STANDARD_AUTHORIZER));
        }
    }
    let listed = statics.value(SUPER_USERS).unwrap_or_default().split(';');
    let super_users = listed.map(str::trim).filter(|user| !user.is_empty());
    // Commas belong to distinguished names, so `User:a,User:b` would be a single unknown user.
    if super_users
        .clone()
        .any(|user| !user.contains(':') || user.matches("User:").count() > 1)
    {
        let error = statics.error(SUPER_USERS, "not a semicolon-separated list of principals");
        return Err(error.accepted("a list such as User:admin;User:CN=broker,O=example"));
    }
    Ok(Some(Authorizer {
        super_users: super_users.map(str::to_owned).collect(),
        allow_if_no_acl: parse_bool(statics.value(ALLOW_IF_NO_ACL).unwrap_or_default())
            .unwrap_or_default(),
    }))
}

/// Fails if super users are named but the authorizer is not enabled, so that every client would be
/// one. In the image that is only a warning, because many compose files for Kafka have such a line.
/// `allow.everyone.if.no.acl.found` alone gets the warning too: tools that list every default set it.
pub(crate) fn check_unused(
    statics: &StaticConfig,
    site: &Site,
) -> Result<Option<String>, ConfigError> {
    let is_set = |key: &&str| statics.non_empty(key).is_some();
    let reason = format!("has no effect without {CLASS}: every client may do everything");
    match [CLASS, SUPER_USERS, ALLOW_IF_NO_ACL]
        .into_iter()
        .find(is_set)
    {
        None | Some(CLASS) => Ok(None),
        Some(SUPER_USERS) if *site != Site::Image => {
            let remedy = format!("Set {CLASS}={STANDARD_AUTHORIZER}, or remove this key");
            Err(statics.error(SUPER_USERS, format!("{reason}. {remedy}")))
        }
        Some(key) => Ok(Some(format!("{key} {reason}"))),
    }
}
