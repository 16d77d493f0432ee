//! A fetch session skips its quiet partitions, and misses no change of them
//! (crates/broker/broker/src/fetch/quiet.rs).

use ottla_broker::{FetchError, FetchRequest, FetchResult, QuietPartitions};
use ottla_mutants::Mutant;
use ottla_sim::{Cluster, MS, SECOND, Scenario};
use ottla_types::PartitionId;

/// Returns a fetch from broker 1 that names no partition, and waits for any record for `wait`.
fn empty_request(cluster: &Cluster, wait: u64) -> FetchRequest {
    FetchRequest {
        partitions: Vec::new(),
        min_bytes: 1,
        deadline: cluster.deadline(1, wait),
        ..cluster.fetch_request(1, cluster.partition(), 0)
    }
}

/// Creates three topics with one record each, and a session that has read them.
fn open_session(cluster: &mut Cluster) -> ([PartitionId; 3], QuietPartitions) {
    let ids = ["a", "b", "c"].map(|name| cluster.create_topic(name, &[1, 2, 3]));
    let mut request = empty_request(cluster, 0);
    for id in ids {
        cluster.produce(id, "first");
        let at_end = cluster.fetch_request(1, id, 1);
        request.partitions.extend(at_end.partitions);
    }
    cluster.run_for(SECOND);
    let broker = cluster.broker(1);
    let quiet = QuietPartitions::new(&broker, &broker.image());
    let (_, quiet) = cluster.wait(broker.fetch_in_session(request, quiet));
    assert!(ids.iter().all(|id| quiet.contains(*id)));
    (ids, quiet)
}

/// Returns the results of a long poll that begins after `change`, or before it.
fn poll_around(
    cluster: &mut Cluster,
    quiet: QuietPartitions,
    waits_first: bool,
    change: impl FnOnce(&mut Cluster),
) -> Vec<FetchResult> {
    let broker = cluster.broker(1);
    let request = empty_request(cluster, 600 * SECOND);
    let mut poll = Box::pin(broker.fetch_in_session(request, quiet));
    if waits_first {
        assert!(cluster.wait_at_most(100 * MS, &mut poll).is_none());
    }
    change(cluster);
    cluster.wait(poll).0
}

#[test]
fn a_session_reads_no_partition_that_has_not_changed() {
    Scenario::default().run(|cluster| {
        let (ids, quiet) = open_session(cluster);
        let request = empty_request(cluster, 100 * MS);
        let (results, quiet) = cluster.wait(cluster.broker(1).fetch_in_session(request, quiet));
        assert!(results.is_empty());
        assert!(ids.iter().all(|id| quiet.contains(*id)));
    });
}

#[test]
fn an_append_to_a_quiet_partition_is_delivered_during_a_fetch_and_between_two() {
    for waits_first in [false, true] {
        let scenario = Scenario::default().catches(Mutant::ChangedPartitionSkipped);
        scenario.run(|cluster| {
            let ([_, changed, _], quiet) = open_session(cluster);
            let results = poll_around(cluster, quiet, waits_first, |cluster| {
                cluster.produce(changed, "second");
            });
            assert_eq!(
                Vec::from_iter(results.iter().map(|found| found.id)),
                [changed]
            );
            assert!(!results[0].result.as_ref().unwrap().records.is_empty());
        });
    }
}

#[test]
fn a_fetch_ends_when_a_quiet_partition_gets_another_leader_or_is_deleted() {
    let changes: [fn(&mut Cluster, PartitionId); 2] =
        [|cluster, id| cluster.elect(id, 2), Cluster::delete_topic];
    for (change, waits_first) in changes
        .into_iter()
        .flat_map(|change| [(change, false), (change, true)])
    {
        Scenario::default().run(|cluster| {
            let ([_, changed, _], quiet) = open_session(cluster);
            let results = poll_around(cluster, quiet, waits_first, |cluster| {
                change(cluster, changed)
            });
            let result = &results
                .iter()
                .find(|found| found.id == changed)
                .unwrap()
                .result;
            assert!(matches!(result, Err(FetchError::NotServed(_))));
        });
    }
}

#[test]
fn a_changed_partition_that_does_not_fit_into_the_response_is_no_longer_quiet() {
    Scenario::default().run(|cluster| {
        let (ids, quiet) = open_session(cluster);
        for id in ids {
            cluster.produce(id, "second");
        }
        let mut request = empty_request(cluster, SECOND);
        request.max_bytes = 1;
        let (results, quiet) = cluster.wait(cluster.broker(1).fetch_in_session(request, quiet));
        let fetched = results.iter().flat_map(|found| &found.result);
        assert_eq!(fetched.filter(|read| !read.records.is_empty()).count(), 1);
        assert!(quiet.is_empty());
    });
}

#[test]
fn a_change_of_the_metadata_or_a_second_makes_a_session_read_all_partitions() {
    let changes: [fn(&mut Cluster); 2] = [
        |cluster| cluster.run_for(SECOND + 20 * MS),
        |cluster| {
            cluster.create_topic("other", &[1, 2, 3]);
            cluster.run_for(200 * MS);
        },
    ];
    for change in changes {
        Scenario::default().run(|cluster| {
            let (_, quiet) = open_session(cluster);
            let broker = cluster.broker(1);
            assert!(quiet.is_current(&broker, &broker.image()));
            change(cluster);
            assert!(!quiet.is_current(&broker, &broker.image()));
        });
    }
}
