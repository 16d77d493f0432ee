//! `kafka-storage`: parses the command, which the server then runs on the node's directories.

use ottla_client::TopicId;
use uuid::Uuid;

use super::{
    error::{Error, Result},
    java::say,
    options::Options,
    script::{Main, RunStorage, Script, StorageCommand, Syntax},
};
use crate::failure::Exit;

pub(super) const SCRIPT: Script = Script {
    name: "kafka-storage",
    about: "kafka-storage {format,info,random-uuid}\n\
            Record a cluster id in a node's directories, describe them, or print a new id.",
    syntax: Syntax::Commands,
    options: "\
config,c <FILE> | The node's properties file. KAFKA_* variables override it, as for the server.
cluster-id,t <ID> | The cluster id to record.
ignore-formatted,g | Skip formatted directories instead of failing.
standalone,s | Record that this controller is the only voter.
no-initial-controllers,N | Record no voters, which is the default: they come from the configuration.
initial-controllers,I <VOTERS> | Not supported: set controller.quorum.voters to the same list.
add-scram,S <CREDENTIAL>... | Not supported: set ottla.scram.initial.users to the same value on every node.
release-version,r <VERSION> | Not supported: Ottla has no metadata.version to choose.
feature,f <NAME=LEVEL>... | Not supported: `ottla cluster features` shows the features of a running cluster.
",
    main: Main::Storage(run),
    failure_text: None,
};

const FORMAT_OPTIONS: [&str; 4] = [
    "cluster-id",
    "ignore-formatted",
    "standalone",
    "no-initial-controllers",
];

fn run(options: &Options, storage: RunStorage) -> Result {
    let name = options.words().concat();
    if let Some(option) = FORMAT_OPTIONS
        .iter()
        .find(|option| name != "format" && options.has(option))
    {
        return Err(Error::Usage(format!(
            "Option --{option} is only for format"
        )));
    }
    options.forbid("standalone", &["no-initial-controllers"])?;
    let command = match name.as_str() {
        "random-uuid" => return say(&random_id()),
        "info" => StorageCommand::Info {
            config: options.required("config")?.into(),
        },
        "format" => StorageCommand::Format {
            config: options.required("config")?.into(),
            cluster_id: options.required("cluster-id")?.to_owned(),
            ignore_formatted: options.has("ignore-formatted"),
            standalone: options.has("standalone"),
        },
        _ => {
            return Err(Error::Usage(format!(
                "The command {name} is not supported."
            )));
        }
    };
    let report = storage(command).map_err(|error| Error::failed(error.to_string()))?;
    say(report.text.strip_suffix('\n').unwrap_or_default())?;
    if report.has_problems {
        return Err(Error::Reported(Exit::Failed));
    }
    Ok(())
}

/// Returns a random cluster id that does not start with `-`, which would look like an option.
fn random_id() -> String {
    loop {
        let id = TopicId::new(Uuid::new_v4()).map(|id| id.to_string());
        if let Some(id) = id.filter(|id| !id.starts_with('-')) {
            return id;
        }
    }
}
