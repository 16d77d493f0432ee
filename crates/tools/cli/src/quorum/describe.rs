//! `quorum describe`, also known as `cluster describe-quorum`.

use std::time::Duration;

use ottla_client::{AdminError, BrokerId, QuorumDescription, QuorumReplica, RequestError};
use ottla_config::address;
use serde::Serialize;

use crate::{
    arguments::Format,
    failure::{Failure, Outcome},
    items::or_dash,
    output::{Columns, print, print_json},
    session::Session,
    time::show_timestamp,
};

/// How long to wait for an active controller: longer than a controller election takes.
const ELECTION_LIMIT: Duration = Duration::from_secs(5);
/// How long to wait for an active controller if the broker already reports stale metadata.
const STALE_LIMIT: Duration = Duration::from_secs(2);

#[derive(Serialize)]
struct Quorum {
    leader: Option<i32>,
    leader_epoch: i32,
    high_watermark: i64,
    voters: Vec<Replica>,
    observers: Vec<Replica>,
}

#[derive(Serialize)]
struct Replica {
    id: i32,
    directory_id: Option<String>,
    endpoints: Vec<String>,
    log_end_offset: i64,
    lag: Option<i64>,
    last_fetch_timestamp: Option<i64>,
    last_caught_up_timestamp: Option<i64>,
}

pub(crate) async fn describe(session: &Session) -> Outcome {
    let limit = if session.is_stale {
        STALE_LIMIT
    } else {
        ELECTION_LIMIT
    };
    let admin = session.admin.clone().timeout(session.timeout.min(limit));
    let quorum = admin.describe_quorum().await.map_err(|error| match error {
        AdminError::TimedOut(_) | AdminError::Request(RequestError::NotSentInTime) => {
            Failure::failed("the controller quorum is unavailable: no active controller responded")
                .hint("most controllers must be up and connected; `ottla cluster health` names the nodes")
        }
        error => error.into(),
    })?;
    let all = quorum.voters.iter().chain(&quorum.observers);
    let leader = quorum.leader;
    let end = all
        .filter(|replica| Some(replica.id) == leader)
        .map(|replica| replica.log_end_offset)
        .next();
    let rows = |replicas: &[QuorumReplica]| -> Vec<Replica> {
        let rows = replicas.iter().map(|replica| row(&quorum, replica, end));
        rows.collect()
    };
    let quorum = Quorum {
        leader: leader.map(BrokerId::get),
        leader_epoch: quorum.leader_epoch,
        high_watermark: quorum.high_watermark,
        voters: rows(&quorum.voters),
        observers: rows(&quorum.observers),
    };
    if session.format == Format::Json {
        return print_json(&quorum);
    }
    print(&format!(
        "leader {}, epoch {}, high watermark {}\n",
        or_dash(quorum.leader),
        quorum.leader_epoch,
        quorum.high_watermark
    ))?;
    let mut columns = Columns::new(&[
        "NODE#",
        "ROLE",
        "LOG-END-OFFSET#",
        "LAG#",
        "LAST-FETCH",
        "LAST-CAUGHT-UP",
        "ENDPOINT",
    ]);
    let voters = quorum.voters.iter().map(|replica| (replica, "voter"));
    let observers = quorum.observers.iter().map(|replica| (replica, "observer"));
    for (replica, role) in voters.chain(observers) {
        let role = if Some(replica.id) == quorum.leader {
            "leader"
        } else {
            role
        };
        columns.row([
            replica.id.to_string(),
            role.to_owned(),
            replica.log_end_offset.to_string(),
            or_dash(replica.lag),
            or_dash(replica.last_fetch_timestamp.map(show_timestamp)),
            or_dash(replica.last_caught_up_timestamp.map(show_timestamp)),
            or_dash(replica.endpoints.first()),
        ]);
    }
    columns.print()
}

fn row(quorum: &QuorumDescription, replica: &QuorumReplica, end: Option<i64>) -> Replica {
    let endpoints = quorum.endpoints.get(&replica.id).into_iter().flatten();
    let endpoints = endpoints.map(|endpoint| {
        format!(
            "{}://{}",
            endpoint.listener,
            address(&endpoint.host, endpoint.port)
        )
    });
    Replica {
        endpoints: endpoints.collect(),
        id: replica.id.get(),
        directory_id: replica.directory_id.map(|id| id.to_string()),
        log_end_offset: replica.log_end_offset,
        // A negative offset means that the leader does not know the replica's position yet.
        lag: end
            .filter(|_| replica.log_end_offset >= 0)
            .map(|end| end.saturating_sub(replica.log_end_offset).max(0)),
        last_fetch_timestamp: replica.last_fetch_timestamp,
        last_caught_up_timestamp: replica.last_caught_up_timestamp,
    }
}
