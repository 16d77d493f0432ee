//! `ottla chaos`: turns arguments into a run of `ottla-chaos`, and reports its outcome.
//!
//! Nothing here may panic on a closed stdout or stderr, because the run must still heal its faults.

mod summary;

use std::{
    ffi::OsString,
    fs,
    io::{self, Read, Write},
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;
use futures::FutureExt;
use ottla_chaos::{
    Choice, Command, DURATION_MAX, Faults, Hooks, KINDS, Nodes, Plan, Rig, Verdict, parse_scenario,
};
use ottla_client::NewTopic;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::watch,
};

use crate::{
    arguments::Format,
    cluster::check_replicas,
    confirm::Confirm,
    failure::{Exit, Failure, Outcome},
    items::parse_pair,
    output::{print, print_json},
    signals::Signals,
    text::one_line,
    time::parse_duration,
};

const EXAMPLES: &str = "\
Examples:
  ottla chaos
      three new nodes and a checked workload, under random faults for one minute
  ottla chaos --topic orders:6 -- python3 app.py
      your application as the workload; it must connect to $KAFKA_BOOTSTRAP_SERVERS
  ottla chaos --seed 7 --duration 10m -o json -- java -jar app.jar
  ottla chaos --faults freeze:leader,kill:all --hold 20s -- ./app
  ottla chaos --log-dirs 2 --faults io-error,full-disk,slow-disk,power
  ottla chaos --scenario faults.txt --wait-for-exit -- ./import-and-verify.sh
  ottla chaos --compose deploy/docker-compose.yml
      the containers of a running cluster instead of new nodes";

const REFERENCE: &str = "\
Targets, which are resolved when a fault starts:
  2                            the node with this id
  controller                   the active controller
  leader[:TOPIC[:PARTITION]]   a partition's leader; by default of a topic that the clients use
  coordinator[:GROUP]          a group's coordinator; by default of a group that the clients use
  all                          all nodes at once (only for kill, stop, freeze, wipe and power)

A scenario has one round of faults per line, and the cluster recovers after each:
  wait 5s                      # time without faults before the next round (default: 2s)
  kill leader:orders:0 for 3s
  delay 2 for 6s by 300ms and freeze controller for 4s after 1s

Every client connects through a proxy, which records what was acknowledged, delivered and \
committed. The run fails if a client loses, duplicates, reorders or skips records, if the command \
exits with an error, if a node exits or panics, or if the cluster does not recover within 60 s. \
Ctrl-C ends the faults and reports; a second one skips the checks.

Exit codes: 0 passed, 1 failed, 2 no verdict (also for invalid arguments and after Ctrl-C).";

const SCENARIO_BYTES_MAX: u64 = 1 << 20;

/// Arguments of `ottla chaos`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, after_long_help = long_help())]
pub struct ChaosArguments {
    /// How long to keep starting faults
    #[arg(long, short = 'd', value_name = "DURATION", default_value = "60s", value_parser = bounded_duration, help_heading = "Faults")]
    duration: Duration,
    /// Repeat the schedule of an earlier run (default: random)
    #[arg(long, value_name = "N", help_heading = "Faults")]
    seed: Option<u64>,
    /// Comma-separated faults to draw from (default: all but those of one log directory; with --compose not wipe and power)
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
    scenario: Option<PathBuf>,
    /// Allow faults that the cluster does not promise to survive, such as two wipes at once
    #[arg(long = "unsafe", help_heading = "Faults")]
    is_unsafe: bool,
    /// Use the running cluster of this compose file, instead of starting three nodes
    #[arg(long, value_name = "FILE", help_heading = "Cluster")]
    compose: Option<PathBuf>,
    /// The compose project, if it was started with another name than its default (required for wipe)
    #[arg(
        long,
        value_name = "NAME",
        requires = "compose",
        help_heading = "Cluster"
    )]
    project_name: Option<String>,
    /// Broker config of the new nodes (repeatable; topics get 3 replicas and min.insync.replicas=2)
    #[arg(long = "override", value_name = "KEY=VALUE", value_parser = parse_pair, conflicts_with = "compose", help_heading = "Cluster")]
    overrides: Vec<(String, String)>,
    /// The number of log directories of each new node
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=8), conflicts_with = "compose", help_heading = "Cluster")]
    log_dirs: u8,
    /// The binary of the new nodes (default: this one)
    #[arg(long, value_name = "PATH", conflicts_with = "compose", hide = true)]
    binary: Option<PathBuf>,
    /// Use the cluster and the further faults of a test rig
    #[arg(long, value_name = "FILE", conflicts_with_all = ["compose", "binary", "overrides", "log_dirs"], hide = true)]
    rig: Option<PathBuf>,
    /// Create this topic first, unless it exists (repeatable; default: 3 partitions)
    #[arg(long, value_name = "NAME[:PARTITIONS]", value_parser = parse_topic, help_heading = "Cluster")]
    topic: Vec<NewTopic>,
    /// After the faults, wait for the command to exit instead of stopping it with SIGTERM
    #[arg(long, requires = "command")]
    wait_for_exit: bool,
    /// Write the HTML report to this file
    #[arg(long, value_name = "FILE", default_value = "ottla-chaos.html")]
    report: PathBuf,
    /// Output format; with json, the command's standard output goes to standard error
    #[arg(long, short = 'o', value_enum, default_value_t = Format::Table)]
    output: Format,
    #[command(flatten)]
    confirm: Confirm,
    /// The application to test, instead of the built-in workload
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

fn long_help() -> String {
    let kinds = KINDS.iter();
    let kinds = kinds.map(|kind| format!("  {:<11} {}\n", kind.name, kind.help));
    let kinds: String = kinds.collect();
    format!("{EXAMPLES}\n\nFaults:\n{kinds}\n{REFERENCE}")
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

pub(crate) async fn run(arguments: ChaosArguments) -> Outcome {
    let outcome = execute(&arguments).await.map_err(|failure| {
        let _ = writeln!(io::stderr(), "ottla: {}", one_line(&failure.to_string()));
        // Exit code 1 means that the test failed, so it is not used for anything else.
        Failure::already_reported(Exit::NoVerdict)
    })?;
    let page = ottla_chaos::html(&outcome).map_err(io::Error::other);
    let path = arguments.report.display();
    match page.and_then(|page| fs::write(&arguments.report, page)) {
        Ok(()) => progress(&format!("the report is in {path}")),
        Err(error) => progress(&format!("cannot write {path}: {error}")),
    }
    // The exit code carries the verdict even if nobody reads the output.
    let _ = match arguments.output {
        Format::Json => print_json(&outcome),
        Format::Table => print(&summary::text(&outcome)),
    };
    match outcome.verdict {
        Verdict::Passed => Ok(()),
        Verdict::Failed => Err(Failure::already_reported(Exit::Failed)),
        Verdict::Inconclusive => Err(Failure::already_reported(Exit::NoVerdict)),
    }
}

async fn execute(arguments: &ChaosArguments) -> Outcome<ottla_chaos::Outcome> {
    let plan = plan(arguments)?;
    plan.check().map_err(|error| Failure::usage(error.0))?;
    check_writable(&arguments.report)?;
    if let Some(file) = arguments.compose.as_ref().filter(|_| plan.wipes()) {
        // Several projects can share a file, and the running one may not be the one that is meant.
        let project = arguments.project_name.as_ref().ok_or_else(|| {
            Failure::usage("a wipe needs --project-name; `docker compose ls` lists the projects")
        })?;
        let action = format!("erase the disks of nodes of {project} ({})", file.display());
        arguments.confirm.require(&action)?;
    }
    let obeys_hangup = !ignores_hangup();
    let (mut signals, mut hangup) = (Signals::new()?, signal(SignalKind::hangup())?);
    let (sender, interrupts) = watch::channel(0);
    let hooks = Hooks {
        progress,
        check_replicas: |config, topics| check_replicas(config, topics).boxed_local(),
        interrupts,
    };
    let mut run = ottla_chaos::run(plan, hooks);
    loop {
        tokio::select! {
            ended = &mut run => return ended.map_err(|error| Failure::failed(error.0)),
            () = signals.next() => sender.send_modify(|count| *count += 1),
            _ = hangup.recv(), if obeys_hangup => sender.send_modify(|count| *count = 1.max(*count)),
        }
    }
}

/// Returns whether `nohup` started this process, as long as SIGHUP has no handler (proc_pid_status(5)).
fn ignores_hangup() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.is_some_and(|mask| u128::from_str_radix(mask.trim(), 16).is_ok_and(|mask| mask & 1 == 1))
}

fn plan(arguments: &ChaosArguments) -> Outcome<Plan> {
    let nodes = match (&arguments.rig, &arguments.compose) {
        (Some(file), _) => Nodes::Rig(Rig::read(file).map_err(|error| Failure::usage(error.0))?),
        (None, Some(file)) => Nodes::Compose {
            file: file.clone(),
            project: arguments.project_name.clone(),
        },
        (None, None) => Nodes::Processes {
            binary: (arguments.binary.clone()).map_or_else(std::env::current_exe, Ok)?,
            overrides: arguments.overrides.clone(),
            log_dirs: arguments.log_dirs,
        },
    };
    let choice = |text: &String| {
        Choice::parse(text, nodes.kinds())
            .map_err(|error| Failure::usage(error).context("--faults"))
    };
    let faults = match &arguments.scenario {
        Some(path) => {
            read_scenario(path, &nodes).map_err(|failure| failure.context(path.display()))?
        }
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
    let command = (!arguments.command.is_empty()).then(|| Command {
        words: arguments.command.clone(),
        waits_for_exit: arguments.wait_for_exit,
        stdout_to_stderr: arguments.output == Format::Json,
    });
    Ok(Plan {
        nodes,
        faults,
        command,
        topics: arguments.topic.clone(),
        is_unsafe: arguments.is_unsafe,
    })
}

fn read_scenario(path: &Path, nodes: &Nodes) -> Outcome<Faults> {
    let mut text = String::new();
    let mut file = fs::File::open(path)?.take(SCENARIO_BYTES_MAX);
    file.read_to_string(&mut text)?;
    if file.limit() == 0 {
        return Err(Failure::usage("a scenario must be smaller than 1 MiB"));
    }
    let rounds = parse_scenario(&text, nodes.kinds()).map_err(Failure::usage)?;
    Ok(Faults::Scenario(rounds))
}

/// Fails now instead of after a long run. It leaves an earlier report as it is.
fn check_writable(report: &Path) -> Outcome {
    let existed = report.exists();
    let opened = fs::File::options().append(true).create(true).open(report);
    opened.map_err(|error| {
        let failure = Failure::from(error).context(report.display());
        failure.hint("choose another file with --report")
    })?;
    if !existed {
        fs::remove_file(report)?;
    }
    Ok(())
}

fn progress(line: &str) {
    let _ = writeln!(io::stderr(), "chaos: {}", one_line(line));
}
