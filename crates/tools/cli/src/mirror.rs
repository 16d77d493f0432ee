//! `ottla mirror`: copies another cluster, and promotes the copy
//! (docs/internals/copies.md#mirrors).

mod check;
mod promote;
mod source;
mod status;

use std::time::Duration;

use clap::{Args, Subcommand};
use ottla_client::{MirrorAction, MirrorRequest, MirrorStage, SourceProperty};

pub use check::{SourceReport, SourceTopic, SurveySource};
pub use source::MirrorSource;

use self::source::{Selection, SourceArguments};
use crate::{
    arguments::{Common, EXIT_CODES, Format},
    confirm::Confirm,
    failure::{Failure, Outcome},
    items::parse_bytes,
    offset_range,
    output::Report,
    session::Session,
    text::one_line,
};

const EXAMPLES: &str = "\
Examples:
  ottla mirror check --source kafka-1:9092 --all-access
  ottla mirror create old --source kafka-1:9092 --source-config old.properties --all-access
  ottla mirror status old --wait
  ottla mirror promote old
  ottla mirror delete old";

const SOURCE_EXAMPLES: &str = "\
A broker first inspects the source cluster, so the command waits up to two minutes longer than --timeout.

Examples:
  ottla mirror create old --source kafka-1:9092,kafka-2:9092 --topics 'orders.*' --throttle 50MiB
  ottla mirror alter old --source kafka-3:9093 --source-config old.properties
  ottla mirror alter old --throttle 0";

const PAUSE_EXAMPLES: &str = "\
Examples:
  ottla mirror pause old
  ottla mirror resume old";

/// Time added to `--timeout` for requests that make a broker inspect the source cluster.
const INSPECTION_TIMEOUT: Duration = Duration::from_secs(120);

/// Arguments of `ottla mirror`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct MirrorArguments {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: MirrorCommand,
}

#[derive(Debug, Subcommand)]
enum MirrorCommand {
    /// Report what a mirror would copy from a source cluster, and any problems that would stop it
    Check(check::CheckArguments),
    /// Start copying another cluster's topics, groups and settings
    #[command(after_help = SOURCE_EXAMPLES, mut_arg("source", |argument| argument.required(true)))]
    Create {
        #[command(flatten)]
        options: Options,
        #[command(flatten)]
        selection: Selection,
    },
    /// Change a mirror's addresses, credentials, topics or throttle
    #[command(after_help = SOURCE_EXAMPLES)]
    Alter {
        #[command(flatten)]
        options: Options,
        /// Regular expression that must match a topic's whole name; topics that were already copied
        /// are kept
        #[arg(long, value_name = "PATTERN")]
        topics: Option<String>,
        /// From now on, copy all ACLs, quotas and users. A copied prefixed or wildcard ACL then
        /// also grants access to a topic whose own ACL was deleted on this cluster
        #[arg(long, conflicts_with = "skip_access")]
        all_access: bool,
        /// From now on, copy no ACLs, quotas or users, and accept that the source's ACLs do not
        /// protect the copy. Those that were already copied are kept
        #[arg(long)]
        skip_access: bool,
    },
    /// Show the state, lag and problems of mirrors
    Status(status::StatusArguments),
    /// Stop copying until the mirror is resumed
    #[command(after_help = PAUSE_EXAMPLES)]
    Pause(Named),
    /// Continue copying, or cancel a promotion that has not finished
    #[command(after_help = PAUSE_EXAMPLES)]
    Resume(Named),
    /// Accept the gaps that `ottla mirror status` lists, such as records that the source deleted
    /// before they were copied
    #[command(after_help = "Examples:\n  ottla mirror accept-gaps old")]
    AcceptGaps(Named),
    /// Stop copying permanently, and make the copied topics writable
    Promote(promote::PromoteArguments),
    /// Delete a mirror; unless it has been promoted, also delete the topics and settings that it
    /// copied
    #[command(after_help = EXAMPLES)]
    Delete {
        #[command(flatten)]
        mirror: Named,
        #[command(flatten)]
        confirm: Confirm,
    },
}

#[derive(Debug, Args)]
struct Named {
    /// Name of the mirror
    name: String,
}

#[derive(Debug, Args)]
struct Options {
    /// Name of the mirror
    name: String,
    #[command(flatten)]
    source: SourceArguments,
    /// Maximum bytes per second that all brokers together copy, such as 50MiB; 0 means no limit
    #[arg(long, value_name = "BYTES_PER_S", value_parser = parse_bytes)]
    throttle: Option<i64>,
}

pub(crate) async fn run(arguments: MirrorArguments, survey: SurveySource) -> Outcome {
    // Escape control characters, because an error may quote the untrusted source cluster.
    execute(arguments, survey).await.map_err(|failure| Failure {
        message: one_line(&failure.message),
        ..failure
    })
}

async fn execute(arguments: MirrorArguments, survey: SurveySource) -> Outcome {
    let common = &arguments.common;
    let open = || Session::open(common);
    match arguments.command {
        MirrorCommand::Check(options) => check::run(options, common.output, survey).await,
        MirrorCommand::Create { options, selection } => {
            let request = request(&options.name, MirrorAction::Create)
                .with_topics(selection.topics.map(Into::into))
                .with_all_access(selection.all_access)
                .with_skip_access(selection.skip_access);
            configure(common, &options, request, "created").await?;
            let name = options.name;
            match status::first_notices(common, &name).await {
                Some(notices) => eprint!("{}", lines("notice", &notices)),
                None => eprintln!("`ottla mirror status {name}` will list what is not copied"),
            }
            eprintln!("`ottla mirror status {name} --wait` waits until it has caught up");
            Ok(())
        }
        MirrorCommand::Alter {
            options,
            topics: None,
            all_access: false,
            skip_access: false,
        } if options.source.is_empty() && options.throttle.is_none() => {
            let hint = "use --source, --source-config, --source-controllers, --topics, \
                        --all-access, --skip-access or --throttle";
            Err(Failure::usage("nothing to change").hint(hint))
        }
        MirrorCommand::Alter {
            options,
            topics,
            all_access,
            skip_access,
        } => {
            let request = request(&options.name, MirrorAction::Alter)
                .with_all_access(all_access)
                .with_skip_access(skip_access)
                .with_topics(topics.map(Into::into));
            configure(common, &options, request, "altered").await
        }
        MirrorCommand::Status(options) => status::run(&open().await?, &options).await,
        MirrorCommand::Pause(options) => {
            send(
                &open().await?,
                request(&options.name, MirrorAction::Pause),
                "paused",
            )
            .await
        }
        MirrorCommand::AcceptGaps(options) => accept_gaps(&open().await?, &options.name).await,
        MirrorCommand::Resume(options) => {
            send(
                &open().await?,
                request(&options.name, MirrorAction::Resume),
                "resumed",
            )
            .await
        }
        MirrorCommand::Promote(options) => promote::run(&open().await?, &options).await,
        MirrorCommand::Delete { mirror, confirm } => {
            let session = open().await?;
            let name = &mirror.name;
            let found = status::find(&session, name).await?;
            let is_promoted = found.state.parse() == Ok(MirrorStage::Promoted);
            if !is_promoted {
                confirm.require(&format!(
                    "delete mirror {name} and all topics, ACLs, quotas and users that it has copied"
                ))?;
            } else if let Some(problem) = found.problems.first().filter(|_| !found.unchecked) {
                confirm.require(&format!(
                    "delete mirror {name}, although {}",
                    one_line(problem)
                ))?;
            }
            if is_promoted || found.topics.is_empty() {
                return send(&session, request(name, MirrorAction::Delete), "deleted").await;
            }
            let topics = Vec::from_iter(found.topics.iter().map(|topic| &*topic.name));
            delete_with_topics(&session, name, &topics).await
        }
    }
}

fn request(name: &str, action: MirrorAction) -> MirrorRequest {
    MirrorRequest::default()
        .with_name(name.to_owned().into())
        .with_action(action.name().into())
}

/// Adds the source and throttle from `options` to a create or alter `request`, and sends it.
async fn configure(
    common: &Common,
    options: &Options,
    request: MirrorRequest,
    done: &str,
) -> Outcome {
    let source = options.source.load()?;
    let properties = source.properties.map(|all| {
        Vec::from_iter(all.iter().map(|(name, value)| {
            SourceProperty::default()
                .with_name(name.to_owned().into())
                .with_value(value.to_owned().into())
        }))
    });
    let request = request
        .with_source(source.bootstrap.into_iter().map(Into::into).collect())
        .with_controllers(source.controllers.into_iter().map(Into::into).collect())
        .with_properties(properties)
        .with_throttle_bytes(options.throttle.unwrap_or(-1));
    let mut common = common.clone();
    let is_inspected = !options.source.is_empty()
        || request.topics.is_some()
        || request.all_access
        || request.skip_access;
    if is_inspected {
        common.connection.timeout += INSPECTION_TIMEOUT;
    }
    let session = Session::open(&common).await?;
    if is_inspected {
        eprintln!("waiting: a broker inspects the source");
    }
    send(&session, request, done).await
}

async fn accept_gaps(session: &Session, name: &str) -> Outcome {
    for problem in status::find(session, name).await?.problems {
        if let Some((gap, remedy)) = problem.split_once(": ")
            && remedy.contains(MirrorAction::AcceptGaps.name())
        {
            eprintln!("ottla: accepting that {}", one_line(gap));
        }
    }
    send(
        session,
        request(name, MirrorAction::AcceptGaps),
        "gaps accepted",
    )
    .await
}

/// Deletes a mirror that is not promoted, which also deletes its `topics`.
async fn delete_with_topics(session: &Session, name: &str, topics: &[&str]) -> Outcome {
    let ranges = offset_range::of_topics(session, topics).await;
    let details = offset_range::details(&Vec::from_iter(ranges.into_values().flatten()));
    let delete = request(name, MirrorAction::Delete);
    session.admin.alter_mirror(delete).await?;
    let mut report = Report::new(session.format);
    report.add_detailed(name, "deleted", Ok::<_, Failure>(details));
    report.end()
}

async fn send(session: &Session, request: MirrorRequest, done: &str) -> Outcome {
    let name = request.name.to_string();
    session.admin.alter_mirror(request).await?;
    report(session.format, &name, done)
}

fn report(format: Format, name: &str, done: &str) -> Outcome {
    let mut report = Report::new(format);
    report.add(name, done, Ok::<(), Failure>(()));
    report.end()
}

/// Formats each text as a line that starts with `label`.
fn lines(label: &str, texts: &[impl AsRef<str>]) -> String {
    let line = |text: &str| format!("{label}: {}\n", one_line(text));
    texts.iter().map(|text| line(text.as_ref())).collect()
}
