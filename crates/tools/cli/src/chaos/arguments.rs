//! The options of `ottla chaos`, and their conversion to the [`Plan`] of a run.

use std::{
    ffi::OsString,
    fs::File,
    io::ErrorKind,
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use clap::{Arg, ArgGroup, Args};
use ottla_chaos::{
    Checks, Choice, Claim, Command, DURATION_MAX, Echo, Expectation, Faults, Feed, FindingKind,
    KINDS, Nodes, Plan, Policy, Program, Registry, Rig, Severity, parse_scenario,
};
use ottla_client::NewTopic;
use ottla_security::SecurityProtocol;

use crate::{
    arguments::Format,
    confirm::Confirm,
    failure::{Failure, Outcome},
    items::parse_pair,
    time::parse_duration,
};

/// The examples of `ottla chaos -h`. The whole `-h` output must fit in 24 lines of 80 columns.
const SHORT_EXAMPLES: &str = "\
Examples:
  ottla chaos --feed in --expect in:out:at-least-once:json=id -- ./app
  ottla chaos --feed orders --check ./audit.sh --shrink -- ./app";

const EXAMPLES: &str = "\
Examples:
  ottla chaos
      start three nodes and a built-in workload, inject random faults for one minute, and check the records
  ottla chaos --topic orders:6 -- python3 app.py
      run your application as the workload; it must connect to $KAFKA_BOOTSTRAP_SERVERS
  ottla chaos --feed orders --expect orders:invoices:exactly-once:json=id -- ./app
      produce generated records to orders, and check that each leads to exactly one record in invoices
  ottla chaos --feed orders=orders.jsonl --check ./audit.sh --instances 2 --seeds 10 -- ./app
  ottla chaos --seed 7 --duration 10m -o json -- java -jar app.jar
  ottla chaos --faults freeze:leader,kill:all --hold 20s -- ./app
  ottla chaos --log-dirs 2 --faults io-error,full-disk,hung-disk,power
  ottla chaos --scenario faults.txt --wait-for-exit -- ./import-and-verify.sh
  ottla chaos --compose deploy/docker-compose.yml
      inject the faults into the containers of a running cluster, instead of starting nodes";

const REFERENCE: &str = "\
Targets (the TARGET of --faults or of a scenario line), which are resolved when a fault starts:
  2                            the node with this id
  controller                   the active controller
  leader[:TOPIC[:PARTITION]]   a partition's leader; by default of a topic that the clients use
  coordinator[:GROUP]          a group's coordinator; by default of a group that the clients use
  all                          all nodes at once (only for kill, stop, freeze, wipe and power)
  app[:before-write|:before-commit|:after-commit]
                               an instance of your application, optionally at that point of its work
                               (only for kill, stop and freeze)
The faults lost-ack, error, abort, reject, rebalance and poison always affect your application.

A --scenario file has one round of faults per line. The cluster recovers before the next round starts:
  wait 5s                      # time without faults before the next round (default: 2s)
  kill leader:orders:0 for 3s
  delay 2 for 6s by 300ms and freeze controller for 4s after 1s
  delay leader for 9s and kill app for 0.5s after 1s    # the application restarts during the delay
  stop app for 0.5s and freeze leader for 6s at start   # at its first request for a partition; or: at fetch

Every client connects through a proxy, which records what was acknowledged, delivered and \
committed. The run also fails if a node exits or panics, if the cluster accepts no writes while one node \
has a fault, or if the cluster does not recover within 60 s. A node that was demoted for being slow gets \
extra time, because it must stay healthy for a while before it may lead again. \
The first Ctrl-C ends the faults and reports the result; a second Ctrl-C skips the checks.

Exit codes: 0 passed, 1 failed, 2 no verdict (also for invalid arguments and after Ctrl-C).";

const SCENARIO_MIB_MAX: usize = 1;
const FEED_MIB_MAX: usize = 64;

/// Arguments of `ottla chaos`.
#[derive(Debug, Args)]
#[command(after_help = SHORT_EXAMPLES, mut_args = shorten_help, after_long_help = long_help())]
#[command(group = ArgGroup::new("started").args(["command", "service"]), group = ArgGroup::new("clients").args(["command", "service", "serve"]), group = ArgGroup::new("rules").args(["expect", "judge"]))]
pub struct ChaosArguments {
    /// Time to inject faults
    ///
    /// Time spent waiting for late output of the application does not count. With 60s or more, the
    /// run continues until each of the default application faults has been tried.
    #[arg(long, short = 'd', value_name = "DURATION", default_value = "60s", value_parser = bounded_duration)]
    duration: Duration,
    /// Seed of the random fault schedule, to repeat an earlier run (default: random)
    #[arg(long, value_name = "N", help_heading = "Faults")]
    pub(super) seed: Option<u64>,
    /// Comma-separated faults to choose from (default: the faults that affect a whole node, and the
    /// common application faults)
    #[arg(
        long,
        value_name = "FAULT[:TARGET]",
        value_delimiter = ',',
        help_heading = "Faults"
    )]
    faults: Vec<String>,
    /// How long each fault lasts (default: random, 1 to 8 s)
    #[arg(long, value_name = "DURATION", value_parser = bounded_duration, help_heading = "Faults")]
    hold: Option<Duration>,
    /// Run the faults in this file once, instead of random ones
    #[arg(long, value_name = "FILE", conflicts_with_all = ["duration", "seed", "faults", "hold"], help_heading = "Faults")]
    pub(super) scenario: Option<PathBuf>,
    /// Allow faults that the cluster does not promise to survive, such as two wipes at once
    #[arg(long = "unsafe", help_heading = "Faults")]
    is_unsafe: bool,
    /// Use the running cluster of this compose file, instead of starting three nodes
    #[arg(long, value_name = "FILE", help_heading = "Cluster")]
    pub(super) compose: Option<PathBuf>,
    /// Name of the compose project, if it is not the default name (required for the wipe fault)
    #[arg(
        long,
        value_name = "NAME",
        requires = "compose",
        help_heading = "Cluster"
    )]
    pub(super) project_name: Option<String>,
    /// Broker config of the new nodes (repeatable; topics get 3 replicas and min.insync.replicas=2)
    #[arg(long = "override", value_name = "KEY=VALUE", value_parser = parse_pair, conflicts_with = "compose", help_heading = "Cluster")]
    overrides: Vec<(String, String)>,
    /// The number of log directories of each new node
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=8), conflicts_with = "compose", help_heading = "Cluster")]
    log_dirs: u8,
    /// The binary that the new nodes run (default: this program)
    #[arg(long, value_name = "PATH", conflicts_with = "compose", hide = true)]
    binary: Option<PathBuf>,
    /// Use the cluster and the additional faults that this test rig file describes
    #[arg(long, value_name = "FILE", conflicts_with_all = ["compose", "binary", "overrides", "log_dirs"], hide = true)]
    rig: Option<PathBuf>,
    /// Create this topic first
    ///
    /// The topic gets 3 partitions by default. A topic that already exists is left unchanged.
    /// Repeatable.
    #[arg(long, value_name = "NAME[:PARTITIONS]", value_parser = parse_topic)]
    topic: Vec<NewTopic>,
    /// After the faults, wait for the command to exit instead of stopping it with SIGTERM
    #[arg(long, requires = "started", help_heading = "Application")]
    wait_for_exit: bool,
    /// Test this service of the compose project, instead of a command
    #[arg(
        long,
        value_name = "NAME",
        requires = "compose",
        help_heading = "Application"
    )]
    service: Option<String>,
    /// Run this many copies
    ///
    /// Each copy of the application gets its number in $OTTLA_CHAOS_INSTANCE.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=16), requires = "started")]
    instances: u8,
    /// Supply this topic with records
    ///
    /// The records are generated sample orders, or the lines of FILE, each VALUE or KEY<tab>VALUE.
    /// Repeatable.
    #[arg(long, value_name = "TOPIC[=FILE]", requires = "clients")]
    feed: Vec<String>,
    /// Records per second of each feed (default: 50, or a file's lines spread over the run)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000), requires = "feed", help_heading = "Application")]
    feed_rate: Option<u32>,
    /// How the application connects: PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL
    #[arg(long, value_name = "PROTOCOL", requires = "clients", conflicts_with_all = ["compose", "rig"], help_heading = "Application")]
    security_protocol: Option<SecurityProtocol>,
    /// Encode --feed and decode --expect with the new nodes' schema registry, or the one at this
    /// URL
    #[arg(
        long,
        value_name = "URL",
        require_equals = true,
        requires = "clients",
        help_heading = "Application"
    )]
    schema_registry: Option<Option<String>>,
    /// Let your own tests drive the run: print the addresses as one line of JSON, then accept
    /// faults and return the verdict over HTTP
    #[arg(long, conflicts_with_all = ["duration", "seed", "seeds", "faults", "hold", "scenario", "output"], help_heading = "Application")]
    pub(super) serve: bool,
    /// Follow each input to its output
    ///
    /// Each record of topic IN must lead to a record in topic OUT, and the records of each key must
    /// stay in order. GUARANTEE is at-least-once or exactly-once. ID says what matches an output to
    /// its input: value (default), key, header=NAME or json=FIELD. OUT can be several topics, as in
    /// A+B. Repeatable.
    #[arg(long, value_name = "IN:OUT:GUARANTEE[:ID]", requires = "clients")]
    expect: Vec<Expectation>,
    /// Find the fewest faults that fail
    ///
    /// After a failure, reruns the application with fewer and fewer faults, for 10m or the given
    /// time. Each rerun repeats the application's side effects: see --reset.
    #[arg(long, value_name = "DURATION", num_args = 0..=1, require_equals = true, default_missing_value = "10m", value_parser = bounded_duration, requires = "started")]
    pub(super) shrink: Option<Duration>,
    /// Run this shell command before each run, for example to empty a database
    #[arg(
        long,
        value_name = "COMMAND",
        requires = "started",
        help_heading = "Application"
    )]
    reset: Option<String>,
    /// Show the application's output as it comes; with -o json, on standard error
    #[arg(long, requires = "started", help_heading = "Application")]
    show_output: bool,
    /// Let --expect accept the outputs of a key in any order
    #[arg(long, requires = "rules", help_heading = "Verdict")]
    unordered: bool,
    /// Inject all faults, instead of stopping at the first failure
    #[arg(long, requires = "started", help_heading = "Verdict")]
    keep_going: bool,
    /// Compare the output with that of a run without faults
    #[arg(long, requires = "started", conflicts_with_all = ["compose", "rig", "check"], help_heading = "Verdict")]
    baseline: bool,
    /// Judge the result with a shell command
    ///
    /// The command runs at the end, with the same environment variables as the application, and
    /// must exit with 0. If it prints the id of a record from --feed, the report shows what
    /// happened to that record.
    #[arg(long, value_name = "COMMAND", requires = "clients")]
    check: Option<String>,
    /// Comma-separated kinds of findings that only warn
    #[arg(
        long,
        value_name = "KIND",
        value_delimiter = ',',
        help_heading = "Verdict"
    )]
    allow: Vec<FindingKind>,
    /// Comma-separated kinds of findings that fail the run
    #[arg(
        long,
        value_name = "KIND",
        value_delimiter = ',',
        help_heading = "Verdict"
    )]
    deny: Vec<FindingKind>,
    /// How long the application may make no progress after the cluster has recovered
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = bounded_duration, requires = "clients", help_heading = "Verdict")]
    drain_timeout: Duration,
    /// Run this many seeds, counting from --seed or 1, or run --scenario this many times. Writes an
    /// HTML report for each run, and one JUnit XML file
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1000), help_heading = "Faults")]
    pub(super) seeds: Option<u64>,
    /// Write the HTML report to this file; --shrink writes its scenario file to the same directory
    #[arg(
        long,
        value_name = "FILE",
        default_value = "ottla-chaos.html",
        help_heading = "Verdict"
    )]
    pub(super) report: PathBuf,
    /// Save the recording of the run in this file, for --judge (default: in the directory of a
    /// failed run)
    #[arg(long, value_name = "FILE", help_heading = "Verdict")]
    pub(super) save: Option<PathBuf>,
    /// Judge a saved recording again, instead of running anything. --allow, --deny and --unordered
    /// add to the options of its run
    #[arg(long, value_name = "FILE", conflicts_with_all = ["clients", "duration", "seed", "seeds", "faults", "hold", "scenario", "is_unsafe", "compose", "overrides", "log_dirs", "rig", "topic", "save", "expect", "check", "feed", "baseline", "shrink", "keep_going", "instances", "drain_timeout"], help_heading = "Verdict")]
    pub(super) judge: Option<PathBuf>,
    /// Output format
    #[arg(long, short = 'o', value_enum, default_value_t = Format::Table, help_heading = "Verdict")]
    pub(super) output: Format,
    #[command(flatten)]
    pub(super) confirm: Confirm,
    /// Your application, which connects to $KAFKA_BOOTSTRAP_SERVERS
    ///
    /// Without a command, a built-in workload runs.
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl ChaosArguments {
    pub(super) fn starts_application(&self) -> bool {
        !self.command.is_empty() || self.service.is_some()
    }
}

/// Hides an option from `-h` if it has a help heading. `--help` still shows it.
fn shorten_help(option: Arg) -> Arg {
    let has_heading = option.get_help_heading().is_some();
    option.hide_short_help(has_heading)
}

fn long_help() -> String {
    let kinds = KINDS.iter();
    let kinds = kinds.map(|kind| format!("  {:<11} {}\n", kind.name, kind.help));
    let kinds: String = kinds.collect();
    let findings = |severity| {
        let kinds = FindingKind::ALL
            .iter()
            .filter(|kind| kind.severity() == severity);
        String::from_iter(kinds.map(|kind| format!("  {:<28} {}\n", kind.name(), kind.help())))
    };
    let [failures, warnings, notes] =
        [Severity::Failure, Severity::Warning, Severity::Note].map(findings);
    let define = |claim: &Claim| format!("  {}\n      {}\n", claim.sentence(), claim.definition());
    let properties = String::from_iter(Claim::ALL.iter().map(define));
    format!(
        "{EXAMPLES}\n\nProperties, each of which passes only if its definition holds:\n{properties}\nFindings that fail the run:\n{failures}\nWarnings:\n{warnings}\nNotes (faults cause these findings even in a correct application):\n{notes}\nFaults:\n{kinds}\n{REFERENCE}"
    )
}

fn bounded_duration(text: &str) -> Result<Duration, String> {
    let duration = parse_duration(text)?;
    if duration.is_zero() || duration > DURATION_MAX {
        return Err("it must be more than zero and at most 24h".to_owned());
    }
    Ok(duration)
}

fn parse_topic(text: &str) -> Result<NewTopic, String> {
    let (name, partitions) = text.split_once(':').unwrap_or((text, "3"));
    match partitions.parse() {
        Ok(count @ 1..) if !name.is_empty() => Ok(NewTopic::new(name).partitions(count)),
        _ => Err("expected NAME or NAME:PARTITIONS, such as orders:6".to_owned()),
    }
}

fn nodes(arguments: &ChaosArguments) -> Outcome<Nodes> {
    Ok(match (&arguments.rig, &arguments.compose) {
        (Some(file), _) => Nodes::Rig(Rig::read(file).map_err(|error| Failure::usage(error.0))?),
        (None, Some(file)) => Nodes::Compose {
            file: file.clone(),
            project: arguments.project_name.clone(),
        },
        (None, None) => Nodes::Processes {
            binary: arguments
                .binary
                .clone()
                .map_or_else(std::env::current_exe, Ok)?,
            overrides: arguments.overrides.clone(),
            log_dirs: arguments.log_dirs,
        },
    })
}

pub(super) fn plan(arguments: &ChaosArguments) -> Outcome<Plan> {
    let nodes = nodes(arguments)?;
    let choice = |text: &String| {
        Choice::parse(text, nodes.kinds())
            .map_err(|error| Failure::usage(error).context("--faults"))
    };
    let faults = match &arguments.scenario {
        Some(path) => {
            read_scenario(path, &nodes).map_err(|failure| failure.context(path.display()))?
        }
        None if arguments.serve => Faults::OnCall,
        None => Faults::Seeded {
            seed: arguments.seed,
            choices: arguments
                .faults
                .iter()
                .map(choice)
                .collect::<Outcome<_>>()?,
            hold: arguments.hold,
            duration: arguments.duration,
        },
    };
    let words = (!arguments.command.is_empty()).then(|| Program::Words(arguments.command.clone()));
    let registry = arguments
        .schema_registry
        .clone()
        .map(|url| url.map_or(Registry::Own, Registry::At));
    if matches!(registry, Some(Registry::Own)) && !matches!(nodes, Nodes::Processes { .. }) {
        return Err(Failure::usage(
            "a running cluster needs --schema-registry=URL",
        ));
    }
    let command = words
        .or(arguments.service.clone().map(Program::Service))
        .map(|program| Command {
            program,
            instances: arguments.instances.into(),
            waits_for_exit: arguments.wait_for_exit,
            echo: match arguments.output {
                _ if !arguments.show_output => Echo::Nowhere,
                Format::Json => Echo::Stderr,
                Format::Table => Echo::Stdout,
            },
        });
    Ok(Plan {
        nodes,
        faults,
        command,
        topics: arguments.topic.clone(),
        is_unsafe: arguments.is_unsafe,
        feeds: feeds(arguments)?,
        checks: checks(arguments)?,
        reset: arguments.reset.clone(),
        registry,
        protocol: arguments.security_protocol.unwrap_or_default(),
    })
}

fn checks(arguments: &ChaosArguments) -> Outcome<Checks> {
    if arguments.baseline && arguments.feed.is_empty() && !arguments.wait_for_exit {
        return Err(Failure::usage(
            "--baseline needs the same work in each run: add --feed or --wait-for-exit",
        ));
    }
    if arguments
        .check
        .as_ref()
        .is_some_and(|command| command.trim().is_empty())
    {
        return Err(Failure::usage("the command of --check is empty"));
    }
    let mut checks = Checks {
        expectations: arguments.expect.clone(),
        keeps_going: arguments.keep_going,
        has_baseline: arguments.baseline,
        command: arguments.check.clone(),
        patience: arguments.drain_timeout,
        policy: Policy::new(),
    };
    apply_verdict_options(arguments, &mut checks)?;
    Ok(checks)
}

/// Applies the options that change only how a run is judged.
pub(super) fn apply_verdict_options(arguments: &ChaosArguments, checks: &mut Checks) -> Outcome {
    for kind in &arguments.allow {
        if arguments.deny.contains(kind) {
            return Err(Failure::usage(format!("{kind} is both allowed and denied")));
        }
        checks.policy.insert(*kind, Severity::Warning);
    }
    let denied = arguments.deny.iter().map(|kind| (*kind, Severity::Failure));
    checks.policy.extend(denied);
    for rule in &mut checks.expectations {
        rule.is_ordered &= !arguments.unordered;
    }
    Ok(())
}

fn feeds(arguments: &ChaosArguments) -> Outcome<Vec<Feed>> {
    let mut feeds: Vec<Feed> = Vec::new();
    for text in &arguments.feed {
        let (topic, file) = text.split_once('=').unzip();
        let topic = topic.unwrap_or(text).to_owned();
        if feeds.iter().any(|feed| feed.topic == topic) {
            return Err(Failure::usage(format!("--feed names {topic} twice")));
        }
        let lines =
            file.map(|file| read_lines(Path::new(file)).map_err(|failure| failure.context(file)));
        feeds.push(Feed {
            topic,
            lines: lines.transpose()?,
            rate: arguments.feed_rate,
        });
    }
    Ok(feeds)
}

fn read_lines(path: &Path) -> Outcome<Vec<Bytes>> {
    let text = read_text(path, FEED_MIB_MAX)?;
    let lines = Vec::from_iter(
        text.lines()
            .filter(|line| !line.is_empty())
            .map(|line| line.to_owned().into()),
    );
    if lines.is_empty() {
        return Err(Failure::usage("it has no records"));
    }
    Ok(lines)
}

fn read_text(path: &Path, mib_max: usize) -> Outcome<String> {
    ottla_text::read(File::open(path)?, (mib_max << 20) - 1).map_err(|error| match error.kind() {
        ErrorKind::FileTooLarge => Failure::usage(format!("it must be smaller than {mib_max} MiB")),
        _ => error.into(),
    })
}

fn read_scenario(path: &Path, nodes: &Nodes) -> Outcome<Faults> {
    let text = read_text(path, SCENARIO_MIB_MAX)?;
    let rounds = parse_scenario(&text, nodes.kinds()).map_err(Failure::usage)?;
    Ok(Faults::Scenario(rounds))
}
