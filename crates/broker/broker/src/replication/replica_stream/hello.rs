//! Validates a follower's handshake (guarantee `access-control`): its cluster id, the leader id and
//! its current broker epoch (guarantees `epoch-fencing`, `isr-completeness`).

use std::time::Duration;

use tokio::time::Instant;
use tonic::Status;

use ottla_controller_client::MetadataCache;
use ottla_metadata::Image;
use ottla_rpc::replication::Hello;
use ottla_types::{BrokerEpoch, BrokerId};

/// How long the leader waits for a follower's registration to appear in its metadata.
const REGISTRATION_WAIT: Duration = Duration::from_millis(250);

/// Returns the follower's id and broker epoch if the handshake matches the metadata.
pub(super) fn check(
    hello: &Hello,
    broker_id: BrokerId,
    image: &Image,
) -> Result<(BrokerId, BrokerEpoch), Status> {
    let follower =
        BrokerId::new(hello.follower_id).ok_or_else(|| reject("negative follower id"))?;
    let incarnation = BrokerEpoch::new(hello.follower_broker_epoch)
        .ok_or_else(|| reject("negative broker epoch"))?;
    if hello.leader_id != broker_id.get() {
        return Err(reject("the leader id does not match this broker"));
    }
    if image.cluster_id.as_ref() != Some(&hello.cluster_id) {
        return Err(reject("the cluster id does not match"));
    }
    if registered(image, follower) != Some(incarnation) {
        return Err(reject(
            "the follower's broker epoch does not match the metadata",
        ));
    }
    if hello.lane > crate::send_queue::PING_STREAM {
        return Err(reject("no such kind of stream"));
    }
    Ok((follower, incarnation))
}

/// Waits briefly for the follower's broker epoch to reach the local metadata, which may lag behind
/// the follower's.
pub(super) async fn await_registration(hello: &Hello, image: &MetadataCache) {
    let follower = BrokerId::new(hello.follower_id);
    let epoch = BrokerEpoch::new(hello.follower_broker_epoch);
    let (Some(follower), Some(epoch)) = (follower, epoch) else {
        return;
    };
    let deadline = Instant::now() + REGISTRATION_WAIT;
    let is_known = |image: &Image| registered(image, follower) >= Some(epoch);
    image.image_until(is_known, deadline).await;
}

pub(super) fn reject(reason: &str) -> Status {
    Status::failed_precondition(reason.to_owned())
}

/// Returns a broker's epoch according to the metadata image.
fn registered(image: &Image, broker: BrokerId) -> Option<BrokerEpoch> {
    image.brokers.get(&broker).map(|broker| broker.epoch)
}

#[cfg(test)]
pub(super) mod tests {
    use ottla_metadata::{BrokerRecord, Record};
    use uuid::Uuid;

    use super::*;

    pub(in crate::replication::replica_stream) fn image() -> Image {
        let mut image = Image::default();
        image.apply(&Record::Cluster {
            cluster_id: "ours".to_owned(),
            formation_id: Uuid::nil(),
        });
        image.apply(&Record::Broker(BrokerRecord {
            broker_id: BrokerId(2),
            epoch: BrokerEpoch::new(7).unwrap(),
            incarnation: Uuid::nil(),
            directory_ids: Vec::new(),
            endpoints: Vec::new(),
            replication_address: String::new(),
            rack: None,
            supported_levels: ottla_types::Levels::STABLE,
            fenced: false,
            in_controlled_shutdown: false,
            offline_directories: Vec::new(),
            no_space: false,
            demotions: Vec::new(),
            flags: Default::default(),
            former_directory_ids: Vec::new(),
            default_flush_mode: Default::default(),
            directory_epoch: Default::default(),
        }));
        image
    }

    pub(in crate::replication::replica_stream) fn hello() -> Hello {
        Hello {
            blocks: true,
            cluster_id: "ours".to_owned(),
            follower_id: 2,
            follower_broker_epoch: 7,
            leader_id: 1,
            lane: 0,
        }
    }

    #[test]
    fn only_registered_followers_of_this_cluster_are_accepted() {
        let image = image();
        assert!(check(&hello(), BrokerId(1), &image).is_ok());
        let wrong: [fn(&mut Hello); 8] = [
            |hello| hello.cluster_id = "theirs".to_owned(),
            |hello| hello.cluster_id.clear(),
            |hello| hello.follower_id = 3,
            |hello| hello.follower_id = -1,
            |hello| hello.follower_broker_epoch = 6,
            |hello| hello.follower_broker_epoch = i64::MAX,
            |hello| hello.leader_id = 2,
            |hello| hello.lane = 3,
        ];
        for change in wrong {
            let mut hello = hello();
            change(&mut hello);
            assert!(check(&hello, BrokerId(1), &image).is_err(), "{hello:?}");
        }
        let blank = Image::default();
        assert!(check(&hello(), BrokerId(1), &blank).is_err());
    }

    #[tokio::test]
    async fn the_wait_for_a_registration_is_bounded() {
        let shared = MetadataCache::default();
        let began = Instant::now();
        await_registration(&hello(), &shared).await;
        assert!(began.elapsed() >= REGISTRATION_WAIT);
        let known = async {
            tokio::time::sleep(Duration::from_millis(20)).await;
            shared.publish(Some(image()), drop);
        };
        let hello = hello();
        tokio::join!(await_registration(&hello, &shared), known);
        assert!(check(&hello, BrokerId(1), &shared.load()).is_ok());
    }
}
