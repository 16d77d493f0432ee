//! `--command-config` and `-X`: Kafka client properties, for the Java client or for librdkafka.

use std::path::PathBuf;

use clap::Args;
use ottla_client::{ClientSecurity, Properties};

use crate::{
    failure::{Failure, Outcome},
    items::parse_pair,
};

/// The `--command-config` and `-X` options, which supply Kafka client properties.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct CommandConfig {
    /// Kafka client properties file with TLS and SASL settings
    #[arg(
        long,
        env = "OTTLA_COMMAND_CONFIG",
        value_name = "FILE",
        global = true,
        help_heading = "Connection"
    )]
    command_config: Option<PathBuf>,
    /// Set a TLS, SASL or client.id property, overriding the file (repeatable)
    #[arg(
        short = 'X',
        value_name = "KEY=VALUE",
        value_parser = parse_property,
        global = true,
        help_heading = "Connection"
    )]
    client_property: Vec<String>,
}

impl CommandConfig {
    /// Reads the properties and the key stores that they name. Without any properties, the security
    /// protocol is PLAINTEXT.
    pub(crate) fn load(&self) -> Outcome<(Properties, ClientSecurity)> {
        let path = self.command_config.as_ref();
        if path.is_none() && self.client_property.is_empty() {
            return Ok(Default::default());
        }
        let load = || -> Result<_, Box<dyn std::error::Error>> {
            let properties = read_properties(path, &self.client_property)?;
            let security = ClientSecurity::from_properties(&properties)?;
            Ok((properties, security))
        };
        let source = path.map_or("-X".into(), |path| path.to_string_lossy());
        load().map_err(|error| Failure::usage(error.to_string()).context(source))
    }
}

/// Parses a properties file followed by `lines`, and resolves its config providers.
pub(crate) fn read_properties(
    path: Option<&PathBuf>,
    lines: &[String],
) -> Result<Properties, Box<dyn std::error::Error>> {
    let variables = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let file = path.map(std::fs::read_to_string).transpose()?;
    let text = format!("{}\n\n{}", file.unwrap_or_default(), lines.join("\n"));
    Ok(ottla_config::client_properties(
        &text,
        &Vec::from_iter(variables),
    )?)
}

/// Converts `KEY=VALUE` to a line of a properties file. Refuses a key that would have no effect.
fn parse_property(text: &str) -> Result<String, String> {
    const PREFIXES: [&str; 7] = [
        "security.protocol",
        "ssl.",
        "sasl.",
        "enable.ssl.",
        "client.id",
        "schema.registry.url",
        "basic.auth.user.info",
    ];
    let (key, value) = parse_pair(text)?;
    if !PREFIXES.iter().any(|prefix| key.starts_with(prefix)) {
        return Err(format!(
            "{key} is not a connection setting; other settings are options"
        ));
    }
    Ok(property_line(&key, &value))
}

/// Formats a line of a properties file.
pub(crate) fn property_line(key: &str, value: &str) -> String {
    format!("{key}={}", value.replace('\\', "\\\\").replace('\n', "\\n"))
}
