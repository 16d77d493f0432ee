//! Stands in for one of the container images that Ottla's image replaces.
//!
//! `stand_in.rs` decides which image that is, and which lines it would not read. This file translates
//! the images' own variables. They are not Kafka configs, so the loader first collects them as unknown
//! keys. `tests/image_security.rs` has the mapping as a table.
//!
//! Compose files keep lines from an image that they used before, so merging all images' variables
//! could admit a client. Settings that do not concern security are merged, because ignoring
//! `log.dirs` or a retention time could lose data. A variable that names the image would make users
//! change more than `image:`.
//!
//! # Invariant
//! No setting that the original image ignores admits a client, and there is no default password.

mod bitnami;
mod bitnami_users;
mod comparison;
mod java;
mod stand_in;

use ottla_security::JAAS_FILE;

use crate::{
    error::ConfigError,
    statics::{Origin, StaticConfig},
};

pub(crate) use comparison::{check_equal, check_no_more_open};
pub(crate) use java::check_java_settings;
pub use stand_in::IMAGE_CONFIG_FILES;
pub(crate) use stand_in::{Image, StandIn, merged_file};

/// The directory in which the Apache and Confluent images expect stores and password files.
const SECRETS: &str = "/etc/kafka/secrets";

/// Removes the images' own variables from `unknown`, and sets the equivalent Kafka configs in `statics`.
/// Returns warnings. Reads the files that they name. An `image` of `None` stands for all of them.
pub(crate) fn translate(
    image: Option<Image>,
    statics: &mut StaticConfig,
    unknown: &mut StaticConfig,
) -> Result<Vec<String>, ConfigError> {
    translate_store_names(statics, unknown)?;
    if image == Some(Image::Apache) {
        return Ok(Vec::new());
    }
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
        if key == "ssl.truststore.location"
            && own.is_some_and(|own| !own.value.is_empty() && own.value != setting.value)
            && !reads_trust_store_name(statics)
        {
            let reason = format!("differs from the {}: remove one of them", setting.origin);
            return Err(statics.error(key, reason));
        }
        if key.ends_with(".password") {
            // The error omits the file name, because users put the password there by mistake.
            let password = ottla_text::read_file(&setting.value).map_err(|error| {
                ConfigError::without_value(key, format!("read the file in {SECRETS}: {error}"))
                    .at(&setting.origin)
            })?;
            password.trim().clone_into(&mut setting.value);
        }
        statics.settings.insert(key.to_owned(), setting);
    }
    Ok(())
}

/// Returns whether the Apache and Confluent images would read `KAFKA_SSL_TRUSTSTORE_FILENAME`.
fn reads_trust_store_name(statics: &StaticConfig) -> bool {
    let advertised = statics.non_empty("advertised.listeners");
    advertised.is_some_and(|listeners| listeners.contains("SSL://"))
        && statics.value("ssl.client.auth") != Some("none")
}
