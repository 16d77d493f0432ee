//! The problems that the diagnosis can find in a client, with the description and advice that the
//! report shows for each.

use super::{library::Settings, log::Durability};
use crate::{
    clock::RunMs,
    finding::{Finding, FindingKind, Severity},
    history::Peer,
};

const CLUSTER_FAULT: &str = "No client setting prevents this. Unless the faults exceeded what the \
    cluster promises to survive, it is a bug in Ottla: please report it with this run's files.";

const END_TRANSACTION_ON_SIGTERM: &str =
    "Commit or abort on SIGTERM. A lower transaction timeout shortens the block after a crash.";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Problem {
    Lost { acks: i16, durability: Durability },
    Duplicated { is_idempotent: bool },
    DuplicatedInNewEpoch,
    Reordered { is_idempotent: bool },
    ReorderedAcrossKeys,
    Skipped(Skip),
    AbortedDelivered,
    HangingTransaction,
    OpenTransaction,
    Abandoned,
    Redelivered,
    StalledOnLeader,
    StalledOnGroup,
    RiskyAcks { acks: i16 },
    RiskyRetries,
    Resent,
    WriteGap { was_waiting: bool },
    OffsetsOutsideTransaction,
}

/// The point in a run at which a group skipped records. It decides the severity and the advice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Skip {
    BeforeFirstCommit,
    AfterFirstCommit,
    WithoutFault,
}

/// The occurrences of one problem.
pub(super) struct Tally {
    pub count: u64,
    /// When the problem first occurred. `example` describes that occurrence, such as "orders-0 at
    /// offset 17".
    pub at_ms: RunMs,
    pub example: String,
}

impl Problem {
    pub(super) fn explain(self, tally: &Tally, peer: &Peer, settings: &Settings) -> Finding {
        let kind = match self {
            Problem::Lost { .. } => FindingKind::Lost,
            Problem::Duplicated { .. } | Problem::DuplicatedInNewEpoch => FindingKind::Duplicated,
            Problem::Reordered { .. } | Problem::ReorderedAcrossKeys => FindingKind::Reordered,
            Problem::Skipped(_) => FindingKind::Skipped,
            Problem::AbortedDelivered => FindingKind::AbortedDelivered,
            Problem::HangingTransaction => FindingKind::HangingTransaction,
            Problem::OpenTransaction => FindingKind::OpenTransaction,
            Problem::Abandoned => FindingKind::Abandoned,
            Problem::Redelivered => FindingKind::Redelivered,
            Problem::StalledOnLeader | Problem::StalledOnGroup => FindingKind::Stalled,
            Problem::RiskyAcks { .. } | Problem::RiskyRetries => FindingKind::RiskySetting,
            Problem::Resent => FindingKind::Resent,
            Problem::WriteGap { .. } => FindingKind::WriteGap,
            Problem::OffsetsOutsideTransaction => FindingKind::OffsetsOutsideTransaction,
        };
        let severity = match self {
            Problem::Skipped(Skip::WithoutFault) | Problem::ReorderedAcrossKeys => {
                Severity::Warning
            }
            Problem::WriteGap { was_waiting: true } => Severity::Note,
            _ => kind.severity(),
        };
        Finding {
            severity,
            client: Some(peer.name()),
            count: tally.count,
            advice: self.advice(peer, settings),
            ..Finding::new(kind, tally.at_ms, self.description(tally))
        }
    }

    fn description(self, Tally { count, example, .. }: &Tally) -> String {
        let records = records(*count);
        let (what, why) = match self {
            Problem::Lost { acks: 0, .. } => (
                format!("{records} sent with acks=0 and never stored"),
                "With acks=0 the client does not learn whether a broker received a record.",
            ),
            Problem::Lost {
                acks: 1,
                durability: Durability::NoFsync,
            } => (
                format!("{records} acknowledged with acks=1 and then lost"),
                "On a topic without fsync, the leader acknowledges acks=1 before its followers have the record.",
            ),
            Problem::Lost { durability, .. } => (
                format!("{records} acknowledged and then lost"),
                durability.explain().0,
            ),
            Problem::Duplicated { is_idempotent } => (
                format!("{records} stored twice"),
                if is_idempotent {
                    "The producer is idempotent, so the broker should have recognized the retry."
                } else {
                    "The first attempt was stored without an acknowledgement, and the client retried it without idempotence."
                },
            ),
            Problem::DuplicatedInNewEpoch => (
                format!("{records} stored twice"),
                "The client gave up on a stored batch and sent its records again in a new producer epoch, where brokers cannot recognize a retry.",
            ),
            Problem::Reordered { is_idempotent } => (
                format!("{records} stored behind records that were sent later"),
                if is_idempotent {
                    "The producer is idempotent, so the broker should have kept the order."
                } else {
                    "The first attempt failed, and later records overtook the retry."
                },
            ),
            Problem::ReorderedAcrossKeys => (
                format!("{records} stored behind later records with other keys"),
                "Later records overtook a retry. That matters if readers need the order of a whole partition.",
            ),
            Problem::Skipped(skip) => (
                format!(
                    "{records} never delivered to the group, which sent a commit of a later offset"
                ),
                match skip {
                    Skip::WithoutFault => {
                        "No fault had begun, so the application may have meant it."
                    }
                    Skip::BeforeFirstCommit => {
                        "The group had no committed offset yet, and a consumer began at a later one."
                    }
                    Skip::AfterFirstCommit => {
                        "The consumer's position jumped ahead, by a reset or a seek, or it committed a wrong offset."
                    }
                },
            ),
            Problem::AbortedDelivered => (
                format!("{records} delivered from aborted transactions"),
                "The consumer reads uncommitted records.",
            ),
            Problem::HangingTransaction => (
                format!("{records} left in a transaction that no coordinator will end"),
                "It blocks read_committed consumers until it is aborted by hand.",
            ),
            Problem::OpenTransaction => (
                format!("{records} left in an open transaction at the end"),
                "It blocks read_committed consumers until it times out or the producer starts again.",
            ),
            Problem::Abandoned => (
                format!("{records} never acknowledged and never stored"),
                "The client gave up or exited. It may have told the application.",
            ),
            Problem::Redelivered => (
                format!("Up to {records} delivered to the group again"),
                "A group resumes at its committed offset. The count includes prefetched records that the application never saw.",
            ),
            Problem::Resent => (
                format!(
                    "{records} equal to an earlier one, among records that are otherwise unique"
                ),
                "The application sent them again itself, which idempotence does not recognize.",
            ),
            Problem::WriteGap { .. } => (
                "The client wrote steadily, but the timestamps of its stored records have a gap"
                    .to_owned(),
                "Either the application waited, or its records of that time were dropped before they were sent.",
            ),
            Problem::OffsetsOutsideTransaction => (
                "The process writes in transactions, but commits offsets outside them".to_owned(),
                "A crash between the two commits repeats or loses the results.",
            ),
            Problem::StalledOnLeader => {
                return format!(
                    "The client waited {example} for a node that did not answer, and then went on with another leader. \
                 With a quorum, the cluster replaces a silent leader within broker.session.timeout.ms (2.5 s by default)."
                );
            }
            Problem::StalledOnGroup => {
                return format!(
                    "The consumer waited {example} to join its group. A group waits for a silent member, also for \
                 the consumer's own earlier session, until that session times out."
                );
            }
            Problem::RiskyAcks { acks: 1 } => {
                return "No loss was seen in this run. But on Kafka, and on a topic without fsync, a \
                 failover can lose records that were acknowledged with acks=1."
                    .to_owned();
            }
            Problem::RiskyAcks { acks } => {
                return format!(
                    "No loss was seen in this run, but with acks={acks} a failover can lose records."
                );
            }
            Problem::RiskyRetries => {
                return "No duplicate was seen in this run, but without idempotence a retry can \
                 store records twice or out of order."
                    .to_owned();
            }
        };
        format!("{what} (first: {example}). {why}")
    }

    fn advice(self, peer: &Peer, settings: &Settings) -> Option<String> {
        let Settings {
            acks_all,
            idempotence,
            ..
        } = settings;
        Some(match self {
            Problem::Lost {
                acks: 0,
                durability: Durability::Full,
            }
            | Problem::RiskyAcks { .. } => format!("Set {acks_all}."),
            Problem::Lost {
                acks: -1,
                durability,
            }
            | Problem::Lost {
                durability: durability @ Durability::Full,
                ..
            } => durability.explain().1.to_owned(),
            Problem::Lost { durability, .. } => {
                format!("Set {acks_all}. {}", durability.explain().1)
            }
            Problem::Duplicated {
                is_idempotent: true,
            }
            | Problem::Reordered {
                is_idempotent: true,
            } => CLUSTER_FAULT.to_owned(),
            Problem::HangingTransaction => format!(
                "Find it with `ottla transaction list --hanging`, and end it with \
                 `ottla transaction abort`. {CLUSTER_FAULT}"
            ),
            Problem::DuplicatedInNewEpoch => {
                format!(
                    "Raise {} to outlast a failover, or use transactions.",
                    settings.delivery_timeout
                )
            }
            Problem::Duplicated { .. }
            | Problem::Reordered { .. }
            | Problem::ReorderedAcrossKeys
            | Problem::RiskyRetries => {
                format!("Set {idempotence}. It needs {acks_all}.")
            }
            Problem::Skipped(Skip::BeforeFirstCommit) => {
                format!(
                    "Set {}, and do not seek to the end.",
                    settings.reset_earliest
                )
            }
            Problem::Skipped(_)
            | Problem::Resent
            | Problem::Redelivered
            | Problem::WriteGap { .. } => return None,
            Problem::AbortedDelivered => format!("Set {}.", settings.read_committed),
            Problem::OpenTransaction => END_TRANSACTION_ON_SIGTERM.to_owned(),
            Problem::OffsetsOutsideTransaction => {
                "Send the offsets to the transaction, and commit them in no other way.".to_owned()
            }
            Problem::Abandoned => format!(
                "Check the result of every send, flush before exiting, and raise {} to outlast a \
                 failover.",
                settings.delivery_timeout
            ),
            Problem::StalledOnLeader => format!("Lower {}.", settings.request_timeout),
            Problem::StalledOnGroup => match peer.session_timeout_ms {
                Some(ms) => format!(
                    "Lower {} (now {ms} ms; brokers accept 6 s by default).",
                    settings.session_timeout
                ),
                None => "Lower the group's consumer.session.timeout.ms, and the brokers' \
                    group.consumer.min.session.timeout.ms."
                    .to_owned(),
            },
        })
    }
}

impl Durability {
    /// Returns the cause of a loss, and its fix.
    fn explain(self) -> (&'static str, &'static str) {
        match self {
            Durability::Full => (
                "The client's and the topic's settings are safe.",
                CLUSTER_FAULT,
            ),
            Durability::OneReplica => (
                "The partition has only one replica.",
                "Create the topic with replication factor 3.",
            ),
            Durability::OneInSyncReplica => (
                "With min.insync.replicas=1 the leader acknowledges alone while its followers are away.",
                "Set min.insync.replicas=2 on the topic.",
            ),
            Durability::UncleanElection => (
                "The topic lets a replica that lacks records become leader.",
                "Set unclean.leader.election.enable=false on the topic.",
            ),
            Durability::NoFsync => (
                "The topic acknowledges before fsync, so a power loss of all replicas loses records.",
                "Set flush.messages=1 on the topic.",
            ),
        }
    }
}

/// Returns "1 record was" or "2 records were".
pub(super) fn records(count: u64) -> String {
    match count {
        1 => "1 record was".to_owned(),
        _ => format!("{count} records were"),
    }
}
