//! Tests of each rule of the diagnosis, on hand-made histories.

use std::ops::Range;

use ottla_client::{BrokerId, TopicPartition};
use ottla_records::{BatchBuilder, BatchHeader};

use super::{
    log::{Durability, Log, OpenTransaction},
    *,
};
use crate::{
    finding::Severity,
    history::{Attempt, BatchId, Commit, Delivery, Outcome, Wait, record_ids},
};

const FAULT: Window = Window {
    start_ms: 0,
    end_ms: 100_000,
};
const LOST: Outcome = Outcome::Unanswered;
const NOT_LEADER: Outcome = Outcome::Failed(6);

const fn acked(offset: i64) -> Outcome {
    Outcome::Acknowledged(Some(offset))
}

/// Builds a history with one partition, and two clients in different processes. A batch is written
/// as a string with one record per letter; an uppercase letter is also the record's key. Every step
/// takes 10 ms.
struct Run {
    history: History,
    traffic: Traffic,
    log: Log,
    acks: i16,
    now_ms: u64,
}

fn batch(values: &str) -> Vec<u8> {
    let mut builder = BatchBuilder::new(1);
    for value in values.bytes() {
        let key = value.is_ascii_uppercase().then_some([value]);
        builder.push(1, key.as_ref().map(|key| &key[..]), Some(&[value]), &[]);
    }
    builder.build().to_vec()
}

impl Run {
    fn new(acks: i16) -> Run {
        let peer = |pid| Peer {
            id: format!("rdkafka-{pid}"),
            pid: Some(pid),
            groups: ["group".to_owned()].into(),
            active: Some((0, 1)),
            ..Peer::default()
        };
        Run {
            history: History {
                clients: vec![peer(1), peer(2)],
                ..History::default()
            },
            traffic: Traffic::default(),
            log: Log::default(),
            acks,
            now_ms: 0,
        }
    }

    fn send(&mut self, connection: u64, values: &str, outcome: Outcome) -> &mut Attempt {
        let records = record_ids(&batch(values)).unwrap();
        self.now_ms += 10;
        self.traffic.attempts.push(Attempt {
            client: 0,
            connection,
            node: BrokerId(i32::try_from(connection).unwrap()),
            acks: self.acks,
            id: BatchId::from_records(&records),
            is_transactional: false,
            count: records.len() as u64,
            timestamp: 1,
            created_ms: 0,
            last_created_ms: 0,
            sent_ms: self.now_ms,
            ended_ms: self.now_ms + 1,
            outcome,
            records,
        });
        self.traffic.attempts.last_mut().unwrap()
    }

    /// Appends a batch to the log, after `edit` has changed its header.
    fn store_with(&mut self, bytes: &[u8], edit: impl Fn(&mut BatchHeader)) {
        let mut header = BatchHeader::parse(bytes).unwrap();
        header.base_offset = self.log.next;
        edit(&mut header);
        self.log.push(&header, bytes, true).unwrap();
        self.log.offsets.end = self.log.next;
    }

    fn store(&mut self, batches: &[&str]) {
        for values in batches {
            self.store_with(&batch(values), |_| {});
        }
    }

    fn store_transactional(&mut self, values: &str, sequence: i32) {
        self.store_with(&batch(values), |header| {
            header.producer_id = 7;
            header.producer_epoch = 0;
            header.attributes = header.attributes.transactional();
            header.base_sequence = sequence;
        });
    }

    fn store_abort_marker(&mut self) {
        let mut marker = BatchBuilder::new(1).transactional().control();
        marker.push(1, Some(&[0; 4]), Some(&[0; 6]), &[]);
        self.store_with(&marker.build(), |header| header.producer_id = 7);
    }

    fn deliver(&mut self, client: usize, offsets: Range<i64>) -> &mut Delivery {
        self.now_ms += 10;
        self.traffic
            .first_positions
            .entry(client)
            .or_insert(offsets.start);
        self.traffic.deliveries.push(Delivery {
            client,
            node: BrokerId(1),
            count: offsets.end.abs_diff(offsets.start),
            offsets,
            may_be_aborted: false,
            created_ms: 0,
            at_ms: self.now_ms,
        });
        self.traffic.deliveries.last_mut().unwrap()
    }

    fn commit(&mut self, client: usize, offset: i64) -> &mut Commit {
        self.now_ms += 10;
        let group = self.traffic.groups.entry("group".to_owned()).or_default();
        group.commits.push(Commit {
            client,
            offset,
            is_standalone: false,
            is_transactional: false,
            sent_ms: self.now_ms,
        });
        group.commits.last_mut().unwrap()
    }

    fn observe(mut self) -> Observed {
        let partition = TopicPartition::new("orders", 0);
        self.history
            .partitions
            .insert(partition.clone(), self.traffic);
        diagnose(&self.history, &[(partition, self.log)].into(), &[FAULT])
    }

    /// Returns the findings as "KIND COUNT", with "!" for a failure.
    fn findings(self) -> Vec<String> {
        let all = self.observe().findings.into_iter();
        all.filter(|finding| finding.kind.name() != "risky-setting")
            .map(|found| {
                format!(
                    "{} {}{}",
                    found.kind,
                    found.count,
                    if found.severity == Severity::Failure {
                        "!"
                    } else {
                        ""
                    }
                )
            })
            .collect()
    }
}

fn sequence(sequence: i32) -> BatchId {
    BatchId::Idempotent {
        producer_id: 7,
        epoch: 0,
        sequence,
    }
}

#[test]
fn the_advice_for_lost_records_spells_settings_as_the_client_library_does() {
    for (acks, durability, fix) in [
        (1, Durability::NoFsync, "Set acks='all'."),
        (1, Durability::Full, "a bug in Ottla"),
        (-1, Durability::OneReplica, "replication factor 3"),
        (-1, Durability::Full, "a bug in Ottla"),
    ] {
        let mut run = Run::new(acks);
        run.history.clients[0].software = Some(("kafka-python".to_owned(), "3".to_owned()));
        run.log.durability = durability;
        run.send(1, "a", acked(0));
        run.send(1, "bc", acked(1));
        run.send(2, "de", acked(1));
        run.send(2, "f", acked(3));
        run.store(&["a", "de"]);
        let lost = &run.observe().findings[0];
        assert_eq!(
            (lost.kind.name(), lost.count, lost.severity),
            ("lost", 3, Severity::Failure)
        );
        assert!(
            lost.description.contains("orders-0 at offset 1")
                && lost.advice.as_ref().unwrap().contains(fix),
            "{lost:?}"
        );
    }
    let mut run = Run::new(0);
    run.send(1, "a", LOST);
    run.send(1, "a", LOST);
    run.store(&["a"]);
    assert_eq!(run.findings(), ["lost 1!"]);
}

#[test]
fn the_report_says_when_it_does_not_know_the_library() {
    for (id, is_unknown) in [("aiokafka-producer-1", false), ("checkout", true)] {
        let mut run = Run::new(1);
        run.history.clients[0].id = id.to_owned();
        run.send(1, "a", acked(0));
        let unknowns = run.observe().clients[0].unknowns.concat();
        assert_eq!(unknowns.contains("Java"), is_unknown);
    }
}

#[test]
fn records_that_retention_or_compaction_removed_are_unchecked_and_not_lost() {
    let mut run = Run::new(-1);
    for (offset, values) in [(0, "a"), (1, "b"), (2, "cd"), (4, "e")] {
        run.send(1, values, acked(offset));
    }
    run.log.offsets.start = 1;
    run.log.next = 1;
    run.log.is_compacted = true;
    run.store_with(&batch("d"), |header| {
        header.base_offset = 2;
        header.last_offset_delta = 1;
    });
    run.store(&["e"]);
    let observed = run.observe();
    assert!(observed.gaps.is_empty());
    let client = &observed.clients[0];
    let worst = observed.findings.iter().map(|found| found.severity).max();
    assert!(worst < Some(Severity::Failure));
    assert!(
        client
            .unknowns
            .iter()
            .any(|text| text.starts_with("4 records were not checked"))
    );
}

#[test]
fn a_record_that_is_retried_in_another_batch_and_stored_twice_is_a_duplicate() {
    let mut run = Run::new(-1);
    run.send(1, "ab", LOST);
    run.send(2, "abc", acked(2));
    run.store(&["ab", "abc"]);
    assert_eq!(run.findings(), ["duplicated 2!"]);
}

#[test]
fn a_gap_in_a_log_without_compaction_is_a_loss() {
    for (is_compacted, expected) in [(false, &["lost 1!"][..]), (true, &[])] {
        let mut run = Run::new(-1);
        run.log.is_compacted = is_compacted;
        run.send(1, "a", acked(0));
        run.send(1, "b", acked(1));
        run.store_with(&batch("b"), |header| header.base_offset = 1);
        assert_eq!(run.findings(), expected);
    }
}

#[test]
fn a_retry_with_a_new_timestamp_is_a_duplicate_if_nothing_else_repeats() {
    for (earlier, expected) in [("xy", &["duplicated 1!"][..]), ("xx", &[])] {
        let mut run = Run::new(-1);
        run.send(1, earlier, acked(0));
        run.send(1, "a", LOST);
        let retry = run.send(2, "a", acked(3));
        retry.records[0].timestamp = 99;
        retry.id = BatchId::from_records(&retry.records);
        run.store(&[earlier, "a"]);
        let mut later = BatchBuilder::new(99);
        later.push(99, None, Some(b"a"), &[]);
        run.store_with(&later.build(), |_| {});
        assert_eq!(run.findings(), expected);
    }
}

#[test]
fn an_idempotent_producer_duplicates_what_it_sends_again_in_a_new_epoch() {
    for (epoch, next, expected) in [(1, 0, &["duplicated 1!"][..]), (0, 1, &[])] {
        let mut run = Run::new(-1);
        run.send(1, "a", LOST).id = sequence(0);
        run.send(2, "a", acked(1)).id = BatchId::Idempotent {
            producer_id: 7,
            epoch,
            sequence: next,
        };
        for (epoch, sequence) in [(0, 0), (epoch, next)] {
            run.store_with(&batch("a"), |header| {
                header.producer_id = 7;
                header.producer_epoch = epoch;
                header.base_sequence = sequence;
            });
        }
        assert_eq!(run.findings(), expected);
    }
}

#[test]
fn equal_records_that_were_sent_on_purpose_are_no_duplicates() {
    let mut run = Run::new(-1);
    run.send(1, "a", acked(0));
    run.send(1, "a", LOST);
    run.send(1, "bb", LOST);
    run.send(2, "ab", acked(4));
    run.store(&["a", "a", "bb", "ab"]);
    assert!(run.findings().is_empty());

    // An earlier run has left the same record in the topic.
    let mut run = Run::new(-1);
    run.send(1, "b", acked(1));
    run.send(1, "a", NOT_LEADER);
    run.send(2, "a", acked(2));
    run.store(&["a", "b", "a"]);
    assert!(run.findings().is_empty());
}

#[test]
fn a_retry_is_reordered_only_if_a_newer_record_of_the_same_producer_is_stored_first() {
    let fails = "reordered 1!";
    let warns = "reordered 1";
    for (connection, newer, expected) in [(2, "b", fails), (2, "B", warns), (3, "b", "")] {
        let mut run = Run::new(-1);
        run.send(1, "a", NOT_LEADER);
        run.send(connection, newer, acked(0));
        run.send(2, "a", acked(1));
        run.store(&[newer, "a"]);
        assert_eq!(run.findings().concat(), expected);
    }
    let mut run = Run::new(-1);
    run.send(1, "a", LOST);
    run.send(1, "b", LOST);
    run.send(2, "a", acked(0));
    run.send(2, "b", acked(1));
    run.store(&["a", "b"]);
    assert!(run.findings().is_empty());
}

#[test]
fn a_record_whose_write_failed_is_abandoned_unless_it_was_sent_again() {
    let mut run = Run::new(-1);
    run.send(1, "ab", NOT_LEADER).id = sequence(0);
    run.send(2, "a", acked(0)).records[0].timestamp = 99;
    run.store(&["a"]);
    assert_eq!(run.findings(), ["abandoned 1"]);
}

#[test]
fn an_idempotent_batch_must_be_stored_once_and_in_sequence() {
    for (stored, expected) in [
        (&[0, 1][..], &[][..]),
        (&[0, 0, 1], &["duplicated 1!"]),
        (&[1, 0], &["reordered 1!"]),
        (&[0], &["lost 1!"]),
    ] {
        let mut run = Run::new(-1);
        run.send(1, "a", LOST).id = sequence(0);
        run.send(2, "a", acked(0)).id = sequence(0);
        run.send(2, "b", acked(1)).id = sequence(1);
        stored
            .iter()
            .for_each(|sequence| run.store_transactional("x", *sequence));
        assert_eq!(run.findings(), expected);
    }
}

#[test]
fn an_open_transaction_fails_the_run_only_if_no_coordinator_will_end_it() {
    let ongoing = OpenTransaction::Ongoing { timeout_ms: 1 };
    for (state, expected) in [
        (ongoing, "open-transaction 1"),
        (OpenTransaction::Hanging, "hanging-transaction 1!"),
    ] {
        let mut run = Run::new(-1);
        run.send(1, "a", acked(0)).id = sequence(0);
        run.store_transactional("a", 0);
        run.log.transactions.insert(7, state);
        assert_eq!(run.findings(), [expected]);
    }
}

/// The group starts at offset 1, and is never delivered the offsets 2 to 6.
fn jumping_group() -> Run {
    let mut run = Run::new(-1);
    run.store(&["ab", "cd"]);
    run.store_transactional("ef", 0);
    run.store_abort_marker();
    run.store(&["g"]);
    run.deliver(0, 1..2);
    run.commit(0, 2);
    run.deliver(0, 7..8);
    run
}

#[test]
fn a_commit_past_undelivered_records_is_a_skip_unless_a_reset_or_deletion_explains_it() {
    let findings = |edit: fn(&mut Run)| {
        let mut run = jumping_group();
        edit(&mut run);
        run.commit(0, 8);
        run.findings()
    };
    assert_eq!(findings(|_| {}), ["skipped 2!"]);
    let excuses: [fn(&mut Run); 4] = [
        |run| run.deliver(1, 2..4).count = 0,
        |run| run.commit(1, 7).is_standalone = true,
        |run| {
            run.traffic
                .groups
                .get_mut("group")
                .unwrap()
                .fetched
                .extend([2, 7])
        },
        |run| run.log.offsets.start = 4,
    ];
    for excuse in excuses {
        assert!(findings(excuse).is_empty());
    }
    assert!(jumping_group().findings().is_empty());
}

#[test]
fn a_client_id_that_two_groups_share_causes_no_false_skipped_finding() {
    let mut run = Run::new(-1);
    run.history.clients[0].groups.insert("other".to_owned());
    run.store(&["a", "b", "c"]);
    run.deliver(0, 0..1);
    run.deliver(0, 2..3);
    run.commit(0, 3);
    assert!(run.findings().is_empty());
}

#[test]
fn a_redelivery_does_not_fail_the_run_but_a_delivery_of_aborted_records_does() {
    let mut run = Run::new(-1);
    run.store(&["ab"]);
    run.store_transactional("cd", 0);
    run.store_abort_marker();
    run.deliver(0, 0..2);
    run.commit(0, 1);
    run.deliver(1, 1..5).may_be_aborted = true;
    assert_eq!(run.findings(), ["aborted-delivered 2!", "redelivered 1"]);
}

#[test]
fn a_stall_includes_the_retries_and_is_explained_by_the_wait_for_the_old_leader() {
    let mut run = Run::new(-1);
    run.send(1, "a", acked(0));
    // An idle producer is not stalled.
    run.now_ms = 19_990;
    run.send(1, "b", LOST).ended_ms = 80_000;
    run.history.clients[0].waits.push(Wait {
        leader: Some(BrokerId(1)),
        during: 20_000..80_000,
    });
    run.now_ms = 80_990;
    run.send(2, "b", acked(1));
    run.store(&["a", "b"]);
    let observed = run.observe();
    let client = &observed.clients[0];
    assert_eq!(client.stalls_ms, [Some(61_001)]);
    assert_eq!(client.latencies.last(), Some(&(81_001, 61_001)));
    assert!(
        observed.findings[0]
            .advice
            .as_ref()
            .unwrap()
            .contains("socket.timeout.ms")
    );
}

#[test]
fn the_time_before_a_client_begins_to_consume_is_not_a_stall() {
    let mut run = Run::new(-1);
    run.send(1, "a", acked(0));
    run.store(&["a"]);
    run.now_ms = 40_000;
    run.history.clients[0].first_read_ms = Some(run.now_ms);
    run.deliver(0, 0..1);
    assert!(run.observe().clients[0].stalls_ms[0] <= Some(10));
}

#[test]
fn an_incomplete_or_empty_history_has_no_verdict() {
    let mut run = jumping_group();
    run.commit(0, 8);
    run.history.gaps.insert("too much".to_owned());
    let observed = run.observe();
    assert!(observed.gaps == ["too much"] && observed.findings.is_empty());
    assert_eq!(Run::new(1).observe().gaps.len(), 1);
}

#[test]
fn a_run_in_which_every_write_failed_has_no_verdict() {
    let mut run = Run::new(-1);
    run.send(1, "a", NOT_LEADER);
    assert_eq!(run.observe().gaps.len(), 1);
}
