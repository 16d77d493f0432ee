//! `ottla profile`: saves, lists and deletes the connection settings of named clusters.

mod paths;

use std::{
    fs::{self, DirBuilder, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::Path,
};

use clap::{Args, Subcommand};
use serde::Serialize;

use crate::{
    arguments::{Common, Connection, EXIT_CODES, Format},
    command_config::{property_line, read_properties},
    confirm::Confirm,
    failure::{Failure, Outcome},
    items::or_dash,
    output::{Columns, Report, print_json},
    profile_name::ProfileName,
    session::client_config,
};

const EXAMPLES: &str = "\
Examples:
  ottla profile create staging -b kafka-1:9093,kafka-2:9093 --command-config client.properties
  ottla topic list --profile staging
  export OTTLA_PROFILE=staging

A profile is the client properties file ottla/profiles/NAME.properties in $XDG_CONFIG_HOME or \
~/.config, which you may also edit. `create` saves relative paths, such as those of key stores, as absolute paths.";

/// Arguments of `ottla profile`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct ProfileArguments {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: ProfileCommand,
}

#[derive(Debug, Subcommand)]
enum ProfileCommand {
    /// Save the brokers and properties of -b, --command-config and -X in a file that only you can read
    #[command(after_help = "Examples:\n  ottla profile create local -b localhost:9092")]
    Create {
        /// Name of the new profile
        name: ProfileName,
    },
    /// List profiles
    #[command(after_help = "Examples:\n  ottla profile list")]
    List,
    /// Delete a profile
    #[command(after_help = "Examples:\n  ottla profile delete staging")]
    Delete {
        /// Profile to delete
        #[arg(value_name = "PROFILE")]
        name: ProfileName,
        #[command(flatten)]
        confirm: Confirm,
    },
}

pub(crate) fn run(arguments: &ProfileArguments) -> Outcome {
    let format = arguments.common.output;
    let mut report = Report::new(format);
    match &arguments.command {
        ProfileCommand::List => return list(format),
        ProfileCommand::Create { name } => {
            let path = name.path()?;
            let text = settings(&arguments.common.connection)?;
            let done = format!("created in {}", path.display());
            report.add(name.to_string(), done, create(&path, &text));
        }
        ProfileCommand::Delete { name, confirm } => {
            let path = name.existing_path()?;
            confirm.ask(&format!("delete {}", path.display()))?;
            report.add(name.to_string(), "deleted", fs::remove_file(path));
        }
    }
    report.end()
}

/// Checks the settings of `connection`, and returns them as a properties file. A reference to a
/// config provider stays a reference.
fn settings(connection: &Connection) -> Outcome<String> {
    let brokers = client_config(connection)?.bootstrap.join(",");
    let mut properties = connection.config.text()?;
    let entries = ottla_config::parse_properties(&properties);
    let entries = entries.map_err(|error| Failure::usage(error.to_string()))?;
    let absolute = paths::made_absolute(entries, &std::env::current_dir()?)?;
    if !absolute.is_empty() {
        properties += "\n\n# These lines override the relative paths above.";
    }
    for (key, value) in &absolute {
        properties += &format!("\n{}", property_line(key, value));
    }
    let brokers = property_line("bootstrap.servers", &brokers);
    Ok(format!("{properties}\n{brokers}\n").trim_start().to_owned())
}

fn create(path: &Path, text: &str) -> Outcome {
    let write = || {
        if let Some(directory) = path.parent() {
            let mut builder = DirBuilder::new();
            builder.recursive(true).mode(0o700).create(directory)?;
        }
        let mut options = OpenOptions::new();
        let mut file = options
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)?;
        file.write_all(text.as_bytes())
    };
    write().map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => Failure::failed("the profile already exists")
            .hint(format!("edit {}, or delete it first", path.display())),
        _ => Failure::from(error).context(path.display()),
    })
}

#[derive(Serialize)]
struct Row {
    profile: String,
    /// `None` if the file names no brokers or is invalid.
    bootstrap_servers: Option<String>,
    file: String,
}

fn list(format: Format) -> Outcome {
    let mut rows = Vec::new();
    for name in ProfileName::all()? {
        let path = name.path()?;
        let properties = read_properties(Some(&path), &[]).ok();
        rows.push(Row {
            profile: name.to_string(),
            bootstrap_servers: properties
                .and_then(|properties| properties.get("bootstrap.servers").map(str::to_owned)),
            file: path.display().to_string(),
        });
    }
    if format == Format::Json {
        return print_json(&rows);
    }
    let mut columns = Columns::new(&["PROFILE", "BROKERS", "FILE"]);
    for row in rows {
        columns.row([row.profile, or_dash(row.bootstrap_servers), row.file]);
    }
    columns.print()
}
