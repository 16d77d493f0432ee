//! Fuzzes the parsing of configuration files and of topic config values.

use ottla_config::{
    ConfigFile, ServerConfig, Sources, check_topic_config, parse_properties, parse_voters,
};

use crate::allocations::within;

/// Parses the input as a configuration file, replacing invalid UTF-8.
pub fn run(input: &[u8]) {
    let text = String::from_utf8_lossy(input).into_owned();
    // The memory bound is generous because every line may produce an error message with a
    // suggestion.
    within(512 * text.len() + (4 << 20), || {
        let Ok(properties) = parse_properties(&text) else {
            return;
        };
        for property in &properties {
            let _ = check_topic_config(&property.key, &property.value);
            let _ = parse_voters(&property.value);
        }
        let sources = Sources {
            file: Some(ConfigFile {
                name: "server.properties".to_owned(),
                text: text.clone(),
            }),
            hostname: "here".to_owned(),
            ..Sources::default()
        };
        match ServerConfig::load(&sources) {
            Ok(loaded) => {
                for (key, setting) in loaded.config.statics().iter() {
                    assert!(!key.is_empty() && setting.value == setting.value.trim());
                }
            }
            Err(errors) => assert!(!errors.to_string().is_empty()),
        }
    });
}
