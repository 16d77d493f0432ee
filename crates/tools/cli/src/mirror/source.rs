//! The options that say how to reach a mirror's source cluster, and what to copy from it.

use std::path::PathBuf;

use clap::Args;
use ottla_client::Properties;

use crate::{
    command_config::read_properties,
    failure::{Failure, Outcome},
    session::brokers,
};

/// How to reach the cluster that a mirror would copy, and which parts of it to copy.
#[derive(Debug, Default)]
pub struct MirrorSource {
    pub bootstrap: Vec<String>,
    pub controllers: Vec<String>,
    pub properties: Option<Properties>,
    pub topics: Option<String>,
    pub skips_access: bool,
    pub copies_all_access: bool,
}

#[derive(Debug, Args)]
pub(super) struct SourceArguments {
    /// Comma-separated `HOST:PORT` list of the source's bootstrap brokers
    #[arg(long, value_name = "BROKERS")]
    source: Option<String>,
    /// Kafka client properties file for the source. Files that it names, such as key stores, are
    /// read on the brokers and must be in ottla.request.allowed.directories
    #[arg(long, value_name = "FILE")]
    source_config: Option<PathBuf>,
    /// Controller listeners of a Kafka source, needed to copy SCRAM users with --all-access. For
    /// these connections, a key `controller.KEY` in --source-config overrides `KEY`
    #[arg(long, value_name = "CONTROLLERS")]
    source_controllers: Option<String>,
}

#[derive(Debug, Args)]
pub(super) struct Selection {
    /// Copy only topics whose whole name matches this regular expression (default: all topics)
    #[arg(long, value_name = "PATTERN")]
    pub(super) topics: Option<String>,
    /// Copy all ACLs, quotas and users, and not only the ACLs of the copied topics. The source's
    /// administrators can then grant any right on this cluster
    #[arg(long, conflicts_with = "skip_access")]
    pub(super) all_access: bool,
    /// Copy no ACLs, and accept that the source's ACLs do not protect the copy. Without this, a
    /// mirror is refused if this cluster would not enforce them
    #[arg(long)]
    pub(super) skip_access: bool,
}

impl SourceArguments {
    pub(super) fn is_empty(&self) -> bool {
        self.source.is_none() && self.source_config.is_none() && self.source_controllers.is_none()
    }

    /// Reads `--source-config` and resolves its config providers on this machine. Does not open the
    /// key stores that the file names, because their paths may exist only on the brokers.
    pub(super) fn load(&self) -> Outcome<MirrorSource> {
        let read = |path: &PathBuf| {
            read_properties(Some(path), &[])
                .map_err(|error| Failure::usage(error.to_string()).context(path.display()))
        };
        let properties = self.source_config.as_ref().map(read).transpose()?;
        let get = |key| properties.as_ref()?.get(key);
        let addresses = |list: &Option<String>, protocol| match list {
            Some(list) => brokers(list, protocol).map_err(|failure| {
                failure.hint("use HOST:PORT, and set TLS and SASL in --source-config")
            }),
            None => Ok(Vec::new()),
        };
        let protocol = get("security.protocol").unwrap_or("PLAINTEXT");
        let of_controllers = get("controller.security.protocol").unwrap_or(protocol);
        Ok(MirrorSource {
            bootstrap: addresses(&self.source, protocol)?,
            controllers: addresses(&self.source_controllers, of_controllers)?,
            properties,
            ..MirrorSource::default()
        })
    }
}
