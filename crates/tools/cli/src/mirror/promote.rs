//! `ottla mirror promote`. The brokers carry out the promotion, and this command only watches.

use clap::Args;
use ottla_client::{
    AdminError, DescribedMirror, ErrorCode, MirrorAction, MirrorStage, PromotionMode,
};
use tokio::time::{Instant, sleep};

use super::{
    report, request,
    status::{METADATA_DELAY, POLL_INTERVAL, Progress, cut_age, find},
};
use crate::{
    confirm::Confirm,
    failure::{Failure, Outcome},
    session::Session,
    text::one_line,
};

const EXAMPLES: &str = "\
Without --force, the promotion waits until the source's producers and consumers have stopped, and
loses no records. Ctrl-C does not cancel the promotion; `ottla mirror resume` does.

Examples:
  ottla mirror promote old
  ottla mirror promote old --force --yes";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct PromoteArguments {
    /// Name of the mirror
    name: String,
    /// Promote without the source: truncate the copy to the last consistent cut (offsets at which
    /// no transaction is half copied), and lose later records
    #[arg(long)]
    force: bool,
    /// Keep all copied records instead of truncating, even if that leaves partial transactions
    #[arg(long, requires = "force")]
    accept_incomplete: bool,
    /// Return as soon as the promotion has begun
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    confirm: Confirm,
}

pub(super) async fn run(session: &Session, arguments: &PromoteArguments) -> Outcome {
    let name = &arguments.name;
    let mode = if arguments.accept_incomplete {
        PromotionMode::Incomplete
    } else if arguments.force {
        PromotionMode::Forced
    } else {
        PromotionMode::Planned
    };
    let mut lacks_cut = false;
    if arguments.force {
        let mirror = find(session, name).await?;
        lacks_cut = mode == PromotionMode::Forced
            && mirror.state.parse() != Ok(MirrorStage::Promoted)
            && cut_age(&mirror).is_none();
        // After a failover, the mirror's first problem only says that it has not been checked yet.
        // Skip that problem, and warn of the gaps that follow it.
        for problem in mirror.problems.iter().skip(mirror.unchecked.into()) {
            eprintln!("ottla: warning: {}", one_line(problem));
        }
        let loss = loss(&mirror, arguments.accept_incomplete);
        arguments.confirm.require(&loss)?;
        if arguments.confirm.is_given() {
            eprintln!("ottla: warning: this will {loss}");
        }
    }
    let request = request(name, MirrorAction::Promote).with_mode(mode.name().into());
    let begun = session.admin.alter_mirror(request).await;
    begun.map_err(|error| match error {
        AdminError::Rejected(rejection)
            if lacks_cut && rejection.code == ErrorCode::InvalidRequest =>
        {
            Failure::from(rejection).hint("--accept-incomplete takes whatever has been copied")
        }
        error => error.into(),
    })?;
    if arguments.no_wait {
        return report(session.format, name, "is being promoted");
    }
    eprintln!("Ctrl-C does not cancel the promotion; `ottla mirror resume {name}` does");
    wait(session, name).await?;
    report(session.format, name, "promoted")
}

/// Describes what a forced promotion loses, as the end of the sentence "This will ...".
fn loss(mirror: &DescribedMirror, accepts_incomplete: bool) -> String {
    let point = match cut_age(mirror) {
        _ if accepts_incomplete => {
            "whatever has been copied, which may include parts of transactions".to_owned()
        }
        Some(age) => format!("its last consistent cut, which is up to {age} old"),
        None => "its last consistent cut, if it has one".to_owned(),
    };
    format!(
        "promote mirror {} with {point}, and give up the records beyond it",
        mirror.name
    )
}

async fn wait(session: &Session, name: &str) -> Outcome {
    let mut progress = Progress::default();
    let mut doubted_at = None;
    loop {
        sleep(POLL_INTERVAL).await;
        let mirrors = match session.admin.describe_mirrors().await {
            Ok(mirrors) => mirrors,
            Err(error) => {
                progress.tolerate(error)?;
                continue;
            }
        };
        let state = match mirrors.iter().find(|mirror| mirror.name.as_str() == name) {
            None => "deleted",
            Some(mirror) => match mirror.state.parse() {
                Ok(MirrorStage::Promoted) => return Ok(()),
                Ok(MirrorStage::Promoting) => {
                    progress.show(obstacles(mirror));
                    doubted_at = None;
                    continue;
                }
                Ok(stage @ (MirrorStage::Copying | MirrorStage::Paused)) => stage.name(),
                Err(error) => {
                    return Err(Failure::failed(format!(
                        "the state of mirror {name}: {error}"
                    )));
                }
            },
        };
        // The broker that responded may not know of the promotion yet.
        if let Some(reason) = session.admin.staleness().await {
            progress.show(vec![format!("waiting: {reason}")]);
            doubted_at = None;
        } else if doubted_at.get_or_insert_with(Instant::now).elapsed() > METADATA_DELAY {
            return Err(Failure::failed(format!(
                "the promotion was cancelled: mirror {name} is {state}"
            )));
        }
    }
}

/// Returns a line for everything that holds up a promotion.
fn obstacles(mirror: &DescribedMirror) -> Vec<String> {
    let problems = mirror.problems.iter().filter(|_| !mirror.unchecked);
    let problems = problems.map(|problem| format!("problem: {problem}"));
    let waiting = mirror.waiting_for.iter();
    let waiting = waiting.map(|condition| format!("waiting for {condition}"));
    problems.chain(waiting).collect()
}
