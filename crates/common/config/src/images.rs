//! Translates the security variables of the container images that Ottla's image replaces (ADR 65).
//!
//! These variables are not Kafka configs, so the loader first collects them as unknown keys.
//! `tests/image_security.rs` has the mapping as a table.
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

/// Removes the variables of the Apache, Confluent and Bitnami images from `unknown`, and sets the
/// equivalent Kafka configs in `statics`. Returns warnings. Reads the files that they name.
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

/// Returns the JAAS file that `KAFKA_OPTS` names, as a config key and value. If the option is
/// repeated, the last one applies, as in Java.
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

/// Rejects an environment variable for a security key if it would apply in one Kafka image but not
/// in another. Bitnami's image reads only `KAFKA_CFG_*`, and no variables at all if a
/// `server.properties` is mounted. The Apache and Confluent images ignore `KAFKA_CFG_*`.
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
        // The JAAS file is exempt: the JVM reads it from `KAFKA_OPTS` in every image.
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
    // Without `KAFKA_SSL_KEYSTORE_FILENAME`, the Apache and Confluent images either fail to start
    // or ignore all of these variables.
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
            // The error omits the file name, because users put the password there by mistake.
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
