//! `ottla mirror status`, and the polling that it shares with `promote`.

use std::time::Duration;

use clap::Args;
use ottla_client::{AdminError, DescribedMirror, MirrorStage, RequestError};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::lines;
use crate::{
    arguments::{Common, Format},
    failure::{Exit, Failure, Outcome},
    items::or_dash,
    output::{Columns, print, print_json},
    session::Session,
    text::{one_line, show_bytes},
    time::parse_duration,
};

const EXAMPLES: &str = "\
AGE is the age of the last consistent cut: the offsets to which `promote --force` would truncate the
copy, so that no transaction is half copied. Single partitions may have been copied further.
The exit code is 1 if a mirror has a problem, or has not caught up within the time of --wait.

Examples:
  ottla mirror status
  ottla mirror status old --wait 10m -o json";

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a broker's metadata may lack a change that another broker has confirmed.
pub(super) const METADATA_DELAY: Duration = Duration::from_secs(3);
/// How long `ottla mirror create` waits for the new mirror's first status, and how often it asks.
const FIRST_STATUS_TIMEOUT: Duration = Duration::from_secs(10);
const FIRST_STATUS_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct StatusArguments {
    /// Show only this mirror, with its topics
    name: Option<String>,
    /// Wait until the source's current records have been copied, for at most this long (default:
    /// 1h)
    #[arg(long, value_name = "DURATION", num_args = 0..=1, default_missing_value = "1h", value_parser = parse_duration)]
    wait: Option<Duration>,
}

pub(super) async fn run(session: &Session, arguments: &StatusArguments) -> Outcome {
    let name = arguments.name.as_deref();
    let (mirrors, is_late) = match (arguments.wait, name) {
        (Some(limit), _) => wait(session, name, limit).await?,
        (None, Some(name)) => (vec![find(session, name).await?], false),
        (None, None) => (session.admin.describe_mirrors().await?, false),
    };
    let shown = match session.format {
        Format::Json => print_json(&Vec::from_iter(mirrors.iter().map(to_json))),
        Format::Table => show(&mirrors, name.is_some()),
    };
    // If stdout is a closed pipe, `shown` has exit code 0. Return it only if there is no problem.
    if is_late {
        Err(Failure::failed("timed out: a mirror has not caught up"))
    } else if mirrors.iter().any(|mirror| !mirror.problems.is_empty()) {
        Err(Failure::already_reported(Exit::Failed))
    } else {
        shown
    }
}

pub(super) async fn find(session: &Session, name: &str) -> Outcome<DescribedMirror> {
    let mirrors = session.admin.describe_mirrors().await?;
    let found = mirrors
        .into_iter()
        .find(|mirror| mirror.name.as_str() == name);
    found.ok_or_else(|| missing(Some(name)))
}

/// Waits until a new mirror has read its source's settings, and returns its notices of what it does
/// not copy. Returns `None` if that takes too long, or the status cannot be read.
pub(super) async fn first_notices(common: &Common, name: &str) -> Option<Vec<String>> {
    let poll = async {
        let session = Session::open(common).await.ok()?;
        loop {
            let mirrors = session.admin.describe_mirrors().await.ok()?;
            let found = mirrors.iter().find(|mirror| mirror.name.as_str() == name);
            if let Some(mirror) = found.filter(|mirror| !mirror.unchecked) {
                // A round that has failed may have ended before it read the settings.
                let has_failed = !mirror.problems.is_empty() || mirror.waiting_for.is_some();
                if !has_failed || !mirror.notices.is_empty() {
                    return Some(texts(&mirror.notices));
                }
            }
            sleep(FIRST_STATUS_INTERVAL).await;
        }
    };
    timeout(FIRST_STATUS_TIMEOUT, poll).await.ok().flatten()
}

fn missing(name: Option<&str>) -> Failure {
    match name {
        Some(name) => Failure::not_found(format!("there is no mirror {name}"))
            .hint("`ottla mirror status` lists the mirrors"),
        None => Failure::not_found("there is no mirror to wait for"),
    }
}

/// Polls until the mirrors have caught up or `limit` has passed. Returns their last descriptions,
/// and whether the wait timed out.
async fn wait(
    session: &Session,
    name: Option<&str>,
    limit: Duration,
) -> Outcome<(Vec<DescribedMirror>, bool)> {
    let began = Instant::now();
    let mut progress = Progress::default();
    loop {
        let waited = began.elapsed();
        let is_late = waited >= limit;
        match session.admin.describe_mirrors().await {
            Ok(mut mirrors) => {
                mirrors.retain(|mirror| name.is_none_or(|name| mirror.name.as_str() == name));
                let reasons =
                    Vec::from_iter(mirrors.iter().filter_map(|mirror| obstacle(mirror, waited)));
                if mirrors.is_empty() {
                    if is_late || waited > METADATA_DELAY {
                        return Err(missing(name));
                    }
                } else if is_late || reasons.is_empty() {
                    return Ok((mirrors, !reasons.is_empty()));
                }
                progress.show(reasons);
            }
            Err(error) if is_late => return Err(error.into()),
            Err(error) => progress.tolerate(error)?,
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns why `mirror` has not yet copied everything that the source had `waited` ago, or `None`
/// if it has.
fn obstacle(mirror: &DescribedMirror, waited: Duration) -> Option<String> {
    let is_recent =
        known(mirror.lag_ms).is_some_and(|lag_ms| Duration::from_millis(lag_ms) < waited);
    let reason = match (mirror.problems.first(), mirror.state.parse()) {
        (Some(problem), _) => problem.as_str(),
        (None, Err(_)) => "its state is unknown to this version of Ottla",
        (None, Ok(MirrorStage::Promoted)) => return None,
        // The records may have caught up while the groups' committed offsets are still being
        // copied.
        (None, Ok(MirrorStage::Copying)) if mirror.waiting_for.is_some() => {
            return Some(format!(
                "waiting: mirror {} needs {}",
                mirror.name,
                mirror.waiting_for.as_ref()?
            ));
        }
        (None, Ok(_)) if is_recent => return None,
        (None, Ok(MirrorStage::Paused)) => "it is paused",
        (None, Ok(MirrorStage::Copying | MirrorStage::Promoting)) => "it is catching up",
    };
    Some(format!("waiting: mirror {}: {reason}", mirror.name))
}

/// The status lines of the previous poll, kept so that unchanged lines are not printed again.
#[derive(Default)]
pub(super) struct Progress(Vec<String>);

impl Progress {
    pub(super) fn show(&mut self, lines: Vec<String>) {
        for line in lines.iter().filter(|line| !self.0.contains(line)) {
            eprintln!("{}", one_line(line));
        }
        self.0 = lines;
    }

    /// Prints `error` and succeeds if it is temporary, as during a failover. Otherwise returns it.
    pub(super) fn tolerate(&mut self, error: AdminError) -> Outcome {
        let may_pass = match &error {
            AdminError::Rejected(error) => error.code.is_retriable(),
            AdminError::Request(RequestError::NotSentInTime) => true,
            AdminError::Request(error) => error.is_retriable(),
            AdminError::TimedOut(_) => true,
        };
        if !may_pass {
            return Err(error.into());
        }
        self.show(vec![format!("waiting: no broker responds: {error}")]);
        Ok(())
    }
}

fn known(lag: i64) -> Option<u64> {
    lag.try_into().ok()
}

/// Formats the age of the mirror's last consistent cut, if it is known.
pub(super) fn cut_age(mirror: &DescribedMirror) -> Option<String> {
    known(mirror.lag_ms).map(|ms| format!("{}.{} s", ms / 1000, ms % 1000 / 100))
}

fn texts(all: &[impl ToString]) -> Vec<String> {
    all.iter().map(ToString::to_string).collect()
}

fn show(mirrors: &[DescribedMirror], with_topics: bool) -> Outcome {
    let mut columns = Columns::new(&[
        "MIRROR",
        "STATE",
        "SOURCE",
        "PATTERN",
        "TOPICS#",
        "LAG#",
        "AGE#",
        "THROTTLE#",
    ]);
    let mut topics = Columns::new(&["TOPIC", "PARTITIONS#", "LAG#"]);
    let mut remarks = String::new();
    for mirror in mirrors {
        let throttle = known(mirror.throttle_bytes).filter(|bytes| *bytes > 0);
        columns.row([
            mirror.name.to_string(),
            mirror.state.to_string(),
            texts(&mirror.source).join(","),
            or_dash(mirror.pattern.as_ref()),
            mirror.topics.len().to_string(),
            or_dash(known(mirror.lag_records)),
            or_dash(cut_age(mirror)),
            or_dash(throttle.map(|bytes| show_bytes(bytes) + "/s")),
        ]);
        for topic in mirror.topics.iter().filter(|_| with_topics) {
            let lag = or_dash(known(topic.lag_records));
            topics.row([topic.name.to_string(), topic.partitions.to_string(), lag]);
        }
        for (label, all) in [
            ("notice", &*mirror.notices),
            ("waiting for", mirror.waiting_for.as_slice()),
            ("problem", &*mirror.problems),
        ] {
            remarks += &lines(&format!("{}: {label}", mirror.name), &texts(all));
        }
    }
    let has_topics = with_topics && mirrors.iter().any(|mirror| !mirror.topics.is_empty());
    let mut parts = vec![columns.text()];
    parts.extend(has_topics.then(|| topics.text()));
    parts.extend((!remarks.is_empty()).then_some(remarks));
    print(&parts.join("\n"))
}

fn to_json(mirror: &DescribedMirror) -> Value {
    let topics = mirror.topics.iter().map(|topic| {
        json!({
            "name": topic.name.as_str(),
            "partitions": topic.partitions,
            "lag_records": known(topic.lag_records),
        })
    });
    json!({
        "name": mirror.name.as_str(),
        "source": texts(&mirror.source),
        "pattern": mirror.pattern.as_deref(),
        "state": mirror.state.as_str(),
        "throttle_bytes": mirror.throttle_bytes,
        "lag_records": known(mirror.lag_records),
        "lag_ms": known(mirror.lag_ms),
        "waiting_for": mirror.waiting_for.as_deref(),
        "problems": texts(&mirror.problems),
        "notices": texts(&mirror.notices),
        "topics": Vec::from_iter(topics),
    })
}
