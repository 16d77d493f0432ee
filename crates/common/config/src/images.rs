//! Translates the security variables of the container images that Ottla's image replaces (ADR 65).
//!
//! They arrive as unknown keys. `tests/image_security.rs` has the mapping as a table.
//!
//! # Invariant
//! The result admits no client that the original image refuses, and has no default password.

mod bitnami;
mod bitnami_users;

use ottla_security::JAAS_FILE;

use crate::{
    error::ConfigError,
    statics::{Origin, Setting, StaticConfig},
};

/// The directory in which the Apache and Confluent images expect stores and password files.
const SECRETS: &str = "/etc/kafka/secrets";

/// Moves the images' variables from `unknown` to the keys of `statics` that they stand for, and
/// returns warnings. Reads the files that the variables name.
pub(crate) fn translate(
    statics: &mut StaticConfig,
    unknown: &mut StaticConfig,
) -> Result<Vec<String>, ConfigError> {
    translate_store_names(statics, unknown)?;
    let Some(mut image) = bitnami::Bitnami::detect(statics, unknown)? else {
        return Ok(Vec::new());
    };
    image.translate_tls()?;
    bitnami_users::translate(&mut image)?;
    Ok(image.warnings)
}

/// Returns the JAAS file that `KAFKA_OPTS` names, as a config key and value. Of several, Java uses
/// the last.
pub(crate) fn jaas_file<'a>(variable: &str, value: &'a str) -> Option<(&'static str, &'a str)> {
    let options = value
        .split_whitespace()
        .filter(|_| variable == "KAFKA_OPTS");
    let path = options.rev().find_map(|option| {
        option
            .trim_matches(['"', '\''])
            .strip_prefix(&format!("-D{JAAS_FILE}="))
    })?;
    Some((JAAS_FILE, path.trim_matches(['"', '\'', '='])))
}

/// Rejects a variable that changes a security key if the images disagree on whether it counts.
/// Bitnami's reads only `KAFKA_CFG_*`, and not even those beside its mounted file. The others ignore them.
pub(crate) fn check_variable(
    statics: &StaticConfig,
    key: &str,
    new: &Setting,
) -> Result<(), ConfigError> {
    let old = statics.explicit(key);
    let decides_access = match key {
        "allow.everyone.if.no.acl.found" | "authorizer.class.name" | "super.users" => true,
        "listeners" | "listener.security.protocol.map" => {
            let value = &old.unwrap_or(new).value;
            value.contains("SSL") || value.contains("SASL")
        }
        _ => key.contains("ssl.") || key.contains("sasl."),
    };
    let is_variable = |setting: &Setting| matches!(setting.origin, Origin::Environment(_));
    if !decides_access || !is_variable(new) {
        return Ok(());
    }
    let has_mounted_file = bitnami::has_mounted_file(statics);
    let reason = match old {
        Some(old) if old.value != new.value && (is_variable(old) || has_mounted_file) => {
            format!("{} gives it another value: remove one of them", old.origin)
        }
        // Java reads the name of the JAAS file itself.
        None if has_mounted_file && key != JAAS_FILE => bitnami::IGNORED_BESIDE_FILE.to_owned(),
        _ => return Ok(()),
    };
    Err(ConfigError::without_value(key, reason).at(&new.origin))
}

/// Translates `KAFKA_SSL_*_FILENAME` and `KAFKA_SSL_*_CREDENTIALS` of apache/kafka and cp-kafka.
fn translate_store_names(
    statics: &mut StaticConfig,
    unknown: &mut StaticConfig,
) -> Result<(), ConfigError> {
    // Without a key store's name, those images either stop or read none of these variables.
    if unknown.non_empty("ssl.keystore.filename").is_none() {
        return Ok(());
    }
    for (variable, key) in [
        ("ssl.keystore.filename", "ssl.keystore.location"),
        ("ssl.truststore.filename", "ssl.truststore.location"),
        ("ssl.keystore.credentials", "ssl.keystore.password"),
        ("ssl.truststore.credentials", "ssl.truststore.password"),
        ("ssl.key.credentials", "ssl.key.password"),
    ] {
        let Some(mut setting) = unknown.settings.remove(variable) else {
            continue;
        };
        let own = statics.explicit(key);
        if own.is_some_and(|own| own.origin == Origin::Override) || setting.value.is_empty() {
            continue;
        }
        setting.value = format!("{SECRETS}/{}", setting.value);
        if key.ends_with(".password") {
            // The value is not shown, because people put the password itself there by mistake.
            let password = std::fs::read_to_string(&setting.value).map_err(|error| {
                ConfigError::without_value(key, format!("read the file in {SECRETS}: {error}"))
                    .at(&setting.origin)
            })?;
            password.trim().clone_into(&mut setting.value);
        }
        statics.settings.insert(key.to_owned(), setting);
    }
    Ok(())
}
