//! Decides whether retention and compaction are on hold, because the metadata went back in time and its
//! configs may be outdated (guarantee `no-unrequested-deletion`).

use ottla_config::RETENTION_HOLD;
use ottla_metadata::{ConfigResource, Image, Rollback, RollbackCause};

use crate::config::BrokerConfig;

/// Returns the rollback whose hold no operator has released.
pub(crate) fn of(broker: &BrokerConfig, image: &Image) -> Option<Rollback> {
    unrecorded(broker, image).or_else(|| {
        let rollback = image.last_rollback()?;
        let own = image.configs_of(&ConfigResource::Broker(broker.broker_id));
        let cluster = image.configs_of(&ConfigResource::ClusterDefault);
        let mut dynamic = own.into_iter().chain(cluster);
        // The configuration file is written for a restore, so it can release that hold. For any
        // other rollback, the file is older than the event.
        let may_be_released = rollback.cause == RollbackCause::Restore
            || dynamic.any(|configs| configs.contains_key(RETENTION_HOLD));
        (!may_be_released || broker.server.holds_retention(own, cluster)).then_some(rollback)
    })
}

/// Returns the rollback that this broker found at its start, until the metadata records it. No release
/// counts before that.
pub(crate) fn unrecorded(broker: &BrokerConfig, image: &Image) -> Option<Rollback> {
    let index = *broker.fork_index.get()?;
    let cause = RollbackCause::RestoredControllers;
    (!image.has_rollback_since(index)).then_some(Rollback { cause, index })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use ottla_metadata::{
        ClusterState, Command, InternalTopic, PointId, Record, RemoteLog, Restored,
    };
    use ottla_types::{BrokerId, Level, ProducerId, WallClockMs};

    use super::*;
    use crate::TopicSettings;

    fn broker(overrides: &[&str]) -> BrokerConfig {
        BrokerConfig::for_tests(BrokerId(1), "/data".into(), overrides)
    }

    fn release(resource: ConfigResource) -> Record {
        Record::Config {
            resource,
            key: RETENTION_HOLD.to_owned(),
            value: Some("false".to_owned()),
        }
    }

    fn rollback(cause: RollbackCause, index: u64) -> Record {
        Record::Rollback(Rollback { cause, index })
    }

    fn cause(broker: &BrokerConfig, records: &[Record]) -> Option<RollbackCause> {
        let mut image = Image::default();
        image.fold(100, records);
        of(broker, &image).map(|rollback| rollback.cause)
    }

    #[test]
    fn the_configuration_file_releases_only_the_hold_of_a_restore() {
        let restored = Record::Restored(Restored {
            point: PointId {
                number: 1,
                time: WallClockMs(0),
                is_complete: true,
            },
            owner_epoch: Some(1),
            first_producer_id: ProducerId(1),
        });
        let records = [
            restored,
            rollback(RollbackCause::QuorumRecovery, 7),
            release(ConfigResource::ClusterDefault),
        ];
        let causes =
            |broker: BrokerConfig| [0, 1, 2, 3].map(|count| cause(&broker, &records[..count]));
        let recovery = Some(RollbackCause::QuorumRecovery);
        let restore = Some(RollbackCause::Restore);
        assert_eq!(causes(broker(&[])), [None, restore, recovery, None]);
        let released = broker(&["ottla.restore.retention.hold=false"]);
        assert_eq!(causes(released), [None, None, recovery, None]);
    }

    #[test]
    fn a_broker_holds_from_its_start_whatever_release_the_old_metadata_has() {
        let broker = broker(&[]);
        broker.fork_index.set(50).unwrap();
        let released = release(ConfigResource::ClusterDefault);
        let controllers = RollbackCause::RestoredControllers;
        let old = [rollback(RollbackCause::Clone, 7), released.clone()];
        assert_eq!(cause(&broker, &old), Some(controllers));
        assert_eq!(cause(&broker, &[rollback(controllers, 60), released]), None);
    }

    #[test]
    fn the_controllers_remove_the_key_that_brokers_take_for_a_release() {
        let mut state = ClusterState::default();
        let alter = ottla_metadata::ConfigAlteration {
            resource: ConfigResource::ClusterDefault,
            ops: vec![(
                RETENTION_HOLD.to_owned(),
                ottla_metadata::AlterConfigOp::Set("false".to_owned()),
            )],
        };
        let commands = [
            Command::UpdateFeatures {
                levels: [(Level::FEATURE.to_owned(), Level::V5.0)].into(),
                validate_only: false,
            },
            Command::AlterConfigs {
                alterations: vec![alter],
                validate_only: false,
            },
            Command::ReportRollback { fork_index: 3 },
        ];
        for (index, command) in (1..).zip(&commands) {
            state.apply(index, command, &BTreeSet::new());
        }
        assert!(of(&broker(&[]), state.image()).is_some());
    }

    #[test]
    fn a_hold_stops_every_deletion_by_configs_except_the_compaction_of_internal_topics() {
        let set = |key: &str, value: &str| Record::Config {
            resource: ConfigResource::Topic("orders".to_owned()),
            key: key.to_owned(),
            value: Some(value.to_owned()),
        };
        let internal = Record::InternalTopic {
            name: "state".to_owned(),
            topic: InternalTopic::default(),
        };
        let mut image = Image::default();
        image.fold(1, &[internal, set("remote.log.delete.on.disable", "true")]);
        let tiered = RemoteLog {
            is_tiered: true,
            ..RemoteLog::default()
        };
        let deletions = |image: &Image| {
            let [orders, state] =
                ["orders", "state"].map(|topic| TopicSettings::resolve(&broker(&[]), image, topic));
            [
                orders.log.cleanup_delete,
                orders.may_compact,
                orders.drops_history(&tiered),
                state.may_compact,
            ]
        };
        assert_eq!(deletions(&image), [true; 4]);
        image.apply(&rollback(RollbackCause::Clone, 7));
        assert_eq!(deletions(&image), [false, false, false, true]);
    }
}
