//! `--profile`, `--command-config` and `-X`: Kafka client properties, for the Java client or for
//! librdkafka.
//!
//! # Invariants
//! * An exported variable never redirects a profile to another cluster. `--profile` hides the
//!   variables that locate a cluster, and `OTTLA_PROFILE` together with one of them is an error.

use std::{env, path::PathBuf};

use clap::Args;
use ottla_client::{ClientSecurity, Properties};

use crate::{
    failure::{Failure, Outcome},
    items::parse_pair,
    profile_name::ProfileName,
};

pub(crate) const BOOTSTRAP_VARIABLE: &str = "OTTLA_BOOTSTRAP";
pub(crate) const REGISTRY_VARIABLE: &str = "OTTLA_SCHEMA_REGISTRY";
const FILE_VARIABLE: &str = "OTTLA_COMMAND_CONFIG";
const PROFILE_VARIABLE: &str = "OTTLA_PROFILE";

/// The options that supply Kafka client properties.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct CommandConfig {
    /// Connect as saved by `ottla profile create`, whatever the environment says (default:
    /// `$OTTLA_PROFILE`)
    #[arg(
        long,
        value_name = "PROFILE",
        conflicts_with = "command_config",
        global = true,
        help_heading = "Connection"
    )]
    profile: Option<ProfileName>,
    /// Kafka client properties file with TLS and SASL settings (default: `$OTTLA_COMMAND_CONFIG`)
    #[arg(long, value_name = "FILE", global = true, help_heading = "Connection")]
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
        let path = self.path()?;
        let path = path.as_ref();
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

    /// Returns the properties as they are written, with their config providers unresolved.
    pub(crate) fn text(&self) -> Outcome<String> {
        Ok(properties_text(
            self.path()?.as_ref(),
            &self.client_property,
        )?)
    }

    /// Reads an environment variable that locates the cluster, unless `--profile` is given.
    pub(crate) fn variable(&self, name: &str) -> Option<String> {
        let value = env::var_os(name).filter(|_| self.profile.is_none())?;
        Some(value.to_string_lossy().into_owned())
    }

    /// Returns the properties file that the options or else the environment select.
    fn path(&self) -> Outcome<Option<PathBuf>> {
        if let Some(profile) = &self.profile {
            return profile.existing_path().map(Some);
        }
        if let Some(path) = &self.command_config {
            return Ok(Some(path.clone()));
        }
        let Some(name) = self
            .variable(PROFILE_VARIABLE)
            .filter(|name| !name.is_empty())
        else {
            return Ok(env::var_os(FILE_VARIABLE).map(PathBuf::from));
        };
        let others = [BOOTSTRAP_VARIABLE, FILE_VARIABLE, REGISTRY_VARIABLE];
        if let Some(other) = others.iter().find(|other| self.variable(other).is_some()) {
            return Err(
                Failure::usage(format!("both {PROFILE_VARIABLE} and {other} are set"))
                    .hint("unset one of them, or choose the cluster with --profile"),
            );
        }
        let profile: ProfileName = name.parse().map_err(Failure::usage)?;
        profile.existing_path().map(Some)
    }
}

/// Parses a properties file followed by `lines`, and resolves its config providers.
pub(crate) fn read_properties(
    path: Option<&PathBuf>,
    lines: &[String],
) -> Result<Properties, Box<dyn std::error::Error>> {
    let variables = env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let text = properties_text(path, lines)?;
    Ok(ottla_config::client_properties(
        &text,
        &Vec::from_iter(variables),
    )?)
}

fn properties_text(path: Option<&PathBuf>, lines: &[String]) -> std::io::Result<String> {
    let file = path.map(ottla_config::read_properties_file).transpose()?;
    Ok(format!(
        "{}\n\n{}",
        file.unwrap_or_default(),
        lines.join("\n")
    ))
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
            "{key} is not a connection setting; other settings are options, such as -b for the brokers"
        ));
    }
    Ok(property_line(&key, &value))
}

/// Formats a line of a properties file.
pub(crate) fn property_line(key: &str, value: &str) -> String {
    format!("{key}={}", value.replace('\\', "\\\\").replace('\n', "\\n"))
}
