//! Connects `kafka-storage` to the server, which knows a node's directories.

use std::error::Error;

use ottla_cli::{StorageCommand, StorageReport};
use ottla_server::{FormatOptions, close_new_files_to_others, describe_storage, format_storage};

pub(crate) fn run(command: StorageCommand) -> Result<StorageReport, Box<dyn Error>> {
    match command {
        StorageCommand::Info { config } => {
            let info = describe_storage(&config)?;
            Ok(StorageReport {
                text: info.text,
                has_problems: info.has_problems,
            })
        }
        StorageCommand::Format {
            config,
            cluster_id,
            ignore_formatted,
            standalone,
        } => {
            close_new_files_to_others();
            let options = FormatOptions {
                cluster_id,
                ignore_formatted,
                standalone,
            };
            Ok(StorageReport {
                text: format_storage(&config, &options)?,
                has_problems: false,
            })
        }
    }
}
