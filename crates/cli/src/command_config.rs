//! `--command-config`: a Kafka client properties file, for the Java client or for librdkafka.

use std::path::PathBuf;

use clap::Args;
use ottla_client::{ClientSecurity, Properties};

use crate::failure::{Failure, Outcome};

/// The option that names a client properties file.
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
}

impl CommandConfig {
    /// Reads the file and the key stores that it names. Without a file, the protocol is plaintext.
    pub(crate) fn load(&self) -> Outcome<(Properties, ClientSecurity)> {
        let Some(path) = &self.command_config else {
            return Ok(Default::default());
        };
        let load = || -> Result<_, Box<dyn std::error::Error>> {
            let variables = std::env::vars_os().filter_map(|(name, value)| {
                Some((name.into_string().ok()?, value.into_string().ok()?))
            });
            let text = std::fs::read_to_string(path)?;
            let properties =
                ottla_config::client_properties(&text, &variables.collect::<Vec<_>>())?;
            let security = ClientSecurity::from_properties(&properties)?;
            Ok((properties, security))
        };
        load().map_err(|error| Failure::usage(error.to_string()).context(path.display()))
    }
}
