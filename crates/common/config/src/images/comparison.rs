//! Compares the security of two readings of one set-up.
//!
//! One reading is the chosen image's, and the other merges all images. Unless a difference is known
//! to admit no further client, the node stops and names the line. Stopping for every line of
//! another image would refuse leftovers that the original ignores.

use std::collections::BTreeSet;

use super::stand_in::{Image, StandIn, is_security_key};
use crate::{
    error::ConfigError,
    protocols::{self, is_secured},
    statics::{Origin, StaticConfig},
    text::split_list,
};

const AUTHORIZER: &str = "authorizer.class.name";
const CLIENT_AUTH: &str = "ssl.client.auth";

/// Returns the security keys whose values differ.
fn differences<'a>(a: &'a StaticConfig, b: &'a StaticConfig) -> impl Iterator<Item = &'a str> {
    let keys = BTreeSet::from_iter(a.iter().chain(b.iter()).map(|(key, _)| key));
    keys.into_iter().filter(|key| {
        is_security_key(key) && a.value(key).unwrap_or_default() != b.value(key).unwrap_or_default()
    })
}

/// Fails if the two images would secure the node differently.
pub(crate) fn check_equal(
    apache: &StaticConfig,
    bitnami: &StaticConfig,
) -> Result<(), ConfigError> {
    let lines = differences(apache, bitnami).map(|key| {
        let settings = [apache, bitnami]
            .into_iter()
            .filter_map(|statics| statics.explicit(key));
        (
            key,
            Vec::from_iter(settings.map(|setting| setting.origin.to_string())),
        )
    });
    let Some((key, origins)) = lines.max_by_key(|(_, origins)| origins.len()) else {
        return Ok(());
    };
    let reason = format!(
        "{} and {} would read this differently, and the set-up has lines for both: remove those of one image",
        Image::Apache.name(),
        Image::Bitnami.name()
    );
    Err(ConfigError::without_value(key, reason).at(origins.join(", ")))
}

/// Fails if `own`, the reading of `stand_in`, may admit a client that `merged` refuses. `merged` applies
/// every line, as releases up to 0.4.0 did, so an operator may rely on it. `ignored` are the other lines.
pub(crate) fn check_no_more_open(
    stand_in: &StandIn<'_>,
    own: &StaticConfig,
    merged: &StaticConfig,
    ignored: &[Origin],
) -> Result<(), ConfigError> {
    let mut keys = differences(own, merged).filter(|_| is_secured(merged));
    let Some(key) = keys.find(|key| !admits_no_more(key, own, merged)) else {
        return Ok(());
    };
    let origin = merged.explicit(key).map(|setting| &setting.origin);
    let lines = match origin.filter(|origin| ignored.contains(origin)) {
        Some(origin) => origin.to_string(),
        None if ignored.is_empty() => "the files in Bitnami's directories".to_owned(),
        None => Vec::from_iter(ignored.iter().map(Origin::to_string)).join(", "),
    };
    let reason = format!(
        "{}, which does not read that, and ignoring it could admit more clients: remove it, and set {key} \
         where that image reads it if it is meant",
        stand_in.reason()
    );
    Err(ConfigError::without_value(key, reason).at(lines))
}

/// Returns whether the value of `key` in `own` is known to admit no client that `merged` refuses.
fn admits_no_more(key: &str, own: &StaticConfig, merged: &StaticConfig) -> bool {
    let ours = own.value(key).unwrap_or_default();
    let theirs = merged.value(key).unwrap_or_default();
    let protocols = protocols::by_listener(own);
    let is_implied = merged
        .explicit(key)
        .is_some_and(|setting| setting.origin == Origin::Implied);
    let has_word = |words: &[&str]| words.iter().any(|word| key.contains(word));
    match key {
        AUTHORIZER => theirs.is_empty(),
        "allow.everyone.if.no.acl.found" | "super.users"
            if merged.non_empty(AUTHORIZER).is_none() =>
        {
            true
        }
        "allow.everyone.if.no.acl.found" => ours.eq_ignore_ascii_case("false"),
        "super.users" => {
            let users = |list: &'_ str| {
                BTreeSet::from_iter(list.split(';').map(|user| user.trim().to_owned()))
            };
            ours.is_empty() || users(ours).is_subset(&users(theirs))
        }
        "sasl.enabled.mechanisms"
            if split_list(ours).all(|name| split_list(theirs).any(|other| other == name)) =>
        {
            true
        }
        // Implied SASL settings are the users of Bitnami's variables.
        _ if key.contains("sasl.") => {
            is_implied || !protocols.values().any(|protocol| protocol.uses_sasl())
        }
        _ if key.contains("ssl.") && !protocols.values().any(|protocol| protocol.uses_tls()) => {
            true
        }
        _ if key.ends_with(CLIENT_AUTH) => ours == "required" || theirs == "none",
        // These give the node its identity, or open a store.
        _ => has_word(&[
            "ssl.keystore.",
            "ssl.key.",
            "ssl.certificate.",
            "ssl.truststore.password",
        ]),
    }
}
