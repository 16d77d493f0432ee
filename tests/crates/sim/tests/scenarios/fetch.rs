//! When a fetch waits, and when a follower serves it (KIP-392).

use ottla_broker::{
    ClientRack, FetchError, FetchRequest, FetchSource, FetchedPartition, NotServed, Reader,
};
use ottla_metadata::{Endpoint, SecurityProtocol};
use ottla_sim::{Cluster, Feature, MS, SECOND, Scenario};
use ottla_types::{BrokerId, LeaderEpoch};

const LISTENER: &str = "CLIENTS";

/// Returns a cluster with the replicas 1 and 2, in which each broker has its own rack.
fn with_racks() -> Scenario {
    Scenario::default()
        .with(Feature::TwoReplicas)
        .configure(|config| {
            config.server.broker_rack = Some(format!("rack-{}", config.server.node_id));
            config.server.replication.is_rack_aware = true;
            config.endpoints = vec![Endpoint {
                listener: LISTENER.to_owned(),
                host: format!("broker-{}", config.server.node_id),
                port: 9092,
                security: SecurityProtocol::Plaintext,
            }];
        })
}

/// Returns where the leader sends a consumer in the rack of broker 2, once it has had time to
/// notice changes.
fn source_for_rack_2(cluster: &mut Cluster) -> FetchSource {
    cluster.run_for(2 * SECOND);
    let rack = Some(ClientRack {
        name: "rack-2".to_owned(),
        listener: LISTENER.to_owned(),
    });
    let request = FetchRequest {
        reader: Reader::Consumer { rack },
        ..cluster.fetch_request(1, cluster.partition(), 0)
    };
    cluster.fetch_with(1, request).unwrap().source
}

fn is_sent_back(fetched: Result<FetchedPartition, FetchError>) -> bool {
    matches!(fetched, Err(FetchError::NotServed(NotServed::NotLeader(_))))
}

#[test]
fn only_a_consumer_at_the_log_end_waits_for_min_bytes() {
    // The response is limited by `max_bytes`, and by the end of a segment.
    for bytes in [1_000, 1 << 20] {
        Scenario::default().run(|cluster| {
            let id = cluster.partition();
            cluster.produce_many(id, 10);
            for (offset, waits) in [(0, false), (9, true)] {
                let began = cluster.now();
                let mut request = cluster.fetch_request(1, id, offset);
                request.min_bytes = bytes;
                request.partitions[0].max_bytes = bytes;
                request.deadline = cluster.deadline(1, 2 * SECOND);
                let size = cluster.fetch_with(1, request).unwrap().records.len();
                assert!((1..bytes).contains(&size));
                assert_eq!(cluster.now() > began + SECOND, waits);
            }
        });
    }
}

#[test]
fn a_fetch_stops_waiting_for_min_bytes_after_thousands_of_partition_reads() {
    Scenario::default().run(|cluster| {
        let id = cluster.partition();
        let mut request = cluster.fetch_request(1, id, 0);
        request.partitions = vec![request.partitions[0].clone(); 1_000];
        request.min_bytes = 1 << 30;
        request.max_bytes = 1 << 30;
        let mut poll = cluster.long_poll(1, request);
        let responds = (1..=5).position(|_| {
            cluster.produce(id, "small");
            cluster.wait_at_most(50 * MS, &mut poll).is_some()
        });
        assert!(responds.is_some_and(|after| after > 0));
    });
}

#[test]
fn a_follower_learns_the_high_watermark_sooner_if_consumers_fetch_from_it() {
    for (scenario, within) in [(Scenario::default(), 20 * MS), (with_racks(), 5 * MS)] {
        let scenario = scenario.tune(|params| params.delay = (50, 100));
        scenario.run(|cluster| {
            let id = cluster.partition();
            for _ in 0..5 {
                let offset = cluster.produce(id, "last");
                cluster.run_for(within + 2 * MS);
                assert!(cluster.replica(2, id).high_watermark.get() > offset);
            }
        });
    }
}

#[test]
fn a_follower_serves_the_offsets_that_it_has_and_redirects_other_fetches_to_the_leader() {
    with_racks().run(|cluster| {
        let id = cluster.partition();
        assert_eq!(
            source_for_rack_2(cluster),
            FetchSource::Redirect(BrokerId(2))
        );
        let poll = cluster.long_poll(2, cluster.fetch_request(2, id, 0));
        cluster.produce(id, "first");
        let served = cluster.wait(poll).unwrap().records.len();
        assert!(served > 0);
        assert_eq!(
            cluster.broker(2).metrics().follower_bytes_out.get(),
            served as u64
        );

        cluster.produce(id, "second");
        cluster.delete_records(1, id, Some(1)).unwrap();
        for offset in [0, 3] {
            assert!(is_sent_back(cluster.fetch(2, id, offset)));
            assert!(matches!(
                cluster.fetch(1, id, offset),
                Err(FetchError::OffsetOutOfRange { .. })
            ));
        }
        let mut diverged = cluster.fetch_request(1, id, 2);
        diverged.partitions[0].last_fetched_epoch = LeaderEpoch::new(9);
        assert!(is_sent_back(cluster.fetch_with(2, diverged.clone())));
        assert!(cluster.fetch_with(1, diverged).unwrap().diverging.is_some());

        let mut ahead = cluster.fetch_request(2, id, 1);
        ahead.partitions[0].current_leader_epoch = LeaderEpoch::new(9);
        assert_eq!(
            cluster.fetch_with(2, ahead).unwrap_err(),
            NotServed::UnknownLeaderEpoch.into()
        );

        let mut old_client = cluster.fetch_request(2, id, 1);
        old_client.reader = Reader::LeaderConsumer;
        assert!(is_sent_back(cluster.fetch_with(2, old_client)));
    });
}

#[test]
fn a_follower_that_is_being_removed_redirects_its_consumers_to_the_leader() {
    with_racks().run(|cluster| {
        let id = cluster.partition();
        cluster.kill(3);
        assert_eq!(
            source_for_rack_2(cluster),
            FetchSource::Redirect(BrokerId(2))
        );
        let poll = cluster.long_poll(2, cluster.fetch_request(2, id, 0));
        cluster.reassign(id, &[1, 3]);
        assert!(is_sent_back(cluster.wait(poll)));
        assert_eq!(source_for_rack_2(cluster), FetchSource::Leader);
        cluster.reassign(id, &[]);
        assert_eq!(
            source_for_rack_2(cluster),
            FetchSource::Redirect(BrokerId(2))
        );
    });
}

#[test]
fn a_follower_that_cannot_reach_its_leader_stops_serving_consumers() {
    with_racks().run(|cluster| {
        assert_eq!(
            source_for_rack_2(cluster),
            FetchSource::Redirect(BrokerId(2))
        );
        let poll = cluster.long_poll(2, cluster.fetch_request(2, cluster.partition(), 0));
        cluster.stop_controllers();
        cluster.kill(1);
        assert!(is_sent_back(cluster.wait(poll)));
    });
}
