//! Command-line arguments of the `ottla` binary.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand, ValueEnum};
use ottla_config::DeclaredTopic;

const EXAMPLES: &str = "\
Examples:
  ottla dev
      run three nodes with temporary data; clients connect to localhost:9092
  ottla dev --topic orders:3 --topic invoices
      the same with two topics, the first with three partitions
  ottla dev --secure
      the same with TLS, SCRAM and ACLs; prints the client settings
  ottla dev --brokers 1 --data-dir ./data --port 19092
      run one node and keep its data
  ottla server --config server.properties
      run one node of a cluster
  ottla server --config server.properties --override num.partitions=12
      override one key of the file
  ottla server --config server.properties --check
      test a changed file before a restart
  KAFKA_NODE_ID=1 KAFKA_PROCESS_ROLES=broker,controller … ottla server
      configure a node with environment variables only, as in containers
  ottla healthcheck --url http://127.0.0.1:8080/readyz
      exit with code 0 if the node is ready
  ottla topic create orders && seq 9 | ottla produce orders && ottla consume orders --from-beginning --until-end
      create a topic, produce to it and consume from it on localhost:9092
  ottla kafka-topics --bootstrap-server localhost:9092 --list
      run one of Kafka's scripts; a symbolic link named kafka-topics that points to ottla does the same";

/// A Kafka-compatible, replicated event-streaming cluster.
#[derive(Debug, Parser)]
#[command(bin_name = "ottla", version, about, after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) logging: Logging,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Logging options.
#[derive(Clone, Debug, Args)]
pub(crate) struct Logging {
    /// Format of the log written to standard error
    #[arg(
        long,
        global = true,
        value_enum,
        default_value_t = LogFormat::Text,
        hide_short_help = true,
        help_heading = "Logging"
    )]
    pub(crate) log_format: LogFormat,
    /// Log levels by target, such as `info,ottla_broker=debug` (default: info for `server`,
    /// otherwise warn)
    #[arg(
        long,
        global = true,
        env = "OTTLA_LOG",
        value_name = "LEVELS",
        hide_short_help = true,
        help_heading = "Logging"
    )]
    pub(crate) log_level: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    /// Human-readable lines
    Text,
    /// One JSON object per line
    Json,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run one node of a cluster
    #[command(
        after_help = "Exit codes: 0 stopped by a signal, 1 a listener or directory could \
        not be opened, 2 invalid configuration, 3 a role failed while running, \
        4 the shutdown timed out, 143 interrupted by a second signal."
    )]
    Server(ServerArguments),
    /// Run a whole cluster in one process, for development
    Dev(DevArguments),
    /// Make copies of a node's volumes part of a new cluster, for staging or a drill
    ///
    /// Run it for every node of the clone before its first start, with the clone's configuration: new
    /// addresses, and a new cluster.id. The clone forgets the addresses of the original's nodes,
    /// only reads its bucket, and has its mirrors paused.
    #[command(
        after_help = "Examples:\n  ottla clone --config staging-1.properties\n  ottla clone --config \
        staging-1.properties --execute"
    )]
    Clone(CloneArguments),
    /// Generate certificates, users and settings for a secured development cluster
    ///
    /// Prints the client settings. Running the command again keeps the certificate authority and
    /// the passwords, and renews the nodes' certificate.
    DevCredentials(CredentialsArguments),
    /// Print the configuration reference as Markdown
    ConfigDocs,

    #[command(flatten)]
    Client(ottla_cli::Command),
    /// Print a shell completion script
    #[command(after_help = COMPLETION_EXAMPLES)]
    Completion(CompletionArguments),
}

const COMPLETION_EXAMPLES: &str = "\
Examples:
  source <(ottla completion bash)
  autoload -Uz compinit && compinit && source <(ottla completion zsh)
  ottla completion fish | source

Put the line into your shell's startup file. It also completes the names of topics, groups and \
profiles, for which ottla must be in the PATH.";

#[derive(Debug, Args)]
pub(crate) struct CloneArguments {
    /// The properties file of the clone's node; the environment is read as by `ottla server`
    #[arg(long, short, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Set a config key, such as cluster.id, in place of its value in the file (repeatable)
    #[arg(long = "override", value_name = "KEY=VALUE")]
    pub(crate) overrides: Vec<String>,
    /// Change the directories; without this option, only list them
    #[arg(long)]
    pub(crate) execute: bool,
}

#[derive(Debug, Args)]
pub(crate) struct CompletionArguments {
    /// Shell to generate completions for
    #[arg(value_enum)]
    pub(crate) shell: clap_complete::Shell,
}

#[derive(Debug, Args)]
pub(crate) struct ServerArguments {
    /// Properties file with Kafka's keys; without any configuration, runs a single node on
    /// localhost:9092, with its data in ~/.local/share/ottla (as root: /var/lib/ottla)
    #[arg(long, short, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Set a config key, overriding the file and the environment (repeatable)
    #[arg(long = "override", value_name = "KEY=VALUE")]
    pub(crate) overrides: Vec<String>,
    /// Only check the configuration and the files that it names, also while the node runs
    ///
    /// Exits with 0, or with the error of a start. Binds no port, changes no file, and contacts no
    /// other node and no bucket. Run it as the node's user, with the node's environment.
    #[arg(long)]
    pub(crate) check: bool,
}

#[derive(Debug, Args)]
pub(crate) struct DevArguments {
    /// Number of combined broker and controller nodes
    #[arg(long, default_value_t = 3, value_name = "N")]
    pub(crate) brokers: u16,
    /// Data directory (default: a temporary directory, deleted on exit)
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Kafka port of the first node; its controller port is 10 higher
    #[arg(long, default_value_t = 9092)]
    pub(crate) port: u16,
    /// HTTP port of the first node; its schema registry port is 1 higher. The second and third node
    /// use ports that are 10000 and 20000 higher
    #[arg(long, default_value_t = 8080)]
    pub(crate) http_port: u16,
    /// Create this topic if it is missing, such as orders:3 or prices:1:3:compact (repeatable).
    /// Omitted parts have the brokers' defaults
    #[arg(
        long = "topic",
        value_name = "NAME[:PARTITIONS[:REPLICAS[:POLICY]]]",
        value_delimiter = ','
    )]
    pub(crate) topics: Vec<DeclaredTopic>,
    /// Require TLS, SCRAM and ACLs, with generated certificates and passwords
    #[arg(long)]
    pub(crate) secure: bool,
    /// Set a config key on every node (repeatable)
    #[arg(long = "override", value_name = "KEY=VALUE")]
    pub(crate) overrides: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct CredentialsArguments {
    /// Directory for the generated files
    pub(crate) directory: PathBuf,
    /// Comma-separated names of the listeners that use SASL_SSL
    #[arg(
        long,
        default_value = "SASL_SSL",
        value_delimiter = ',',
        value_name = "NAMES"
    )]
    pub(crate) listeners: Vec<String>,
    /// Comma-separated host names for the nodes' certificate, in addition to localhost
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    pub(crate) hosts: Vec<String>,
    /// Also write the files that each host needs to DIR/HOST, so that a container can mount them
    /// instead of all of DIRECTORY
    #[arg(long, value_name = "DIR", requires = "hosts")]
    pub(crate) per_host: Option<PathBuf>,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn the_argument_definitions_pass_claps_checks() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn overrides_are_repeatable_and_log_format_is_global() {
        let line = [
            "ottla",
            "server",
            "-c",
            "f",
            "--override",
            "a=b",
            "--override",
            "c=d",
        ];
        let line = line.into_iter().chain(["--log-format", "json"]);
        let arguments = Arguments::try_parse_from(line).unwrap();
        assert_eq!(arguments.logging.log_format, LogFormat::Json);
        let Command::Server(server) = arguments.command else {
            panic!("not server")
        };
        assert_eq!(server.overrides, ["a=b", "c=d"]);
    }
}
