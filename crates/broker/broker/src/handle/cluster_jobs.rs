//! Chooses the broker that does the jobs which a cluster needs only once, such as backup rounds and
//! the rounds of mirrors.
//!
//! There is no election. For a moment two brokers may act, or none, so each job must tolerate that.

use ottla_metadata::Image;
use ottla_types::BrokerId;

use crate::{api::BrokerState, handle::BrokerHandle};

/// Returns the broker that runs the cluster-wide jobs: the one in service with the lowest id,
/// preferring brokers that are not demoted. To decide whether this broker should act, use
/// [`BrokerHandle::runs_cluster_jobs`].
pub fn cluster_job_broker(image: &Image) -> Option<BrokerId> {
    let in_service = image.live_brokers().filter(|broker| broker.in_service());
    let first = in_service.min_by_key(|broker| !broker.demotions.is_empty());
    first.map(|broker| broker.broker_id)
}

impl BrokerHandle {
    /// Returns whether this broker runs the cluster-wide jobs. A broker with stale metadata does
    /// not, because it may have been fenced and replaced without knowing.
    pub fn runs_cluster_jobs(&self, image: &Image) -> bool {
        let own = Candidate {
            broker_id: self.broker_id(),
            state: self.state(),
            is_stale: self.staleness().is_some(),
        };
        own.is_chosen(image)
    }
}

/// This broker's own state, as far as it decides whether the broker runs the cluster-wide jobs.
struct Candidate {
    broker_id: BrokerId,
    state: BrokerState,
    is_stale: bool,
}

impl Candidate {
    fn is_chosen(&self, image: &Image) -> bool {
        cluster_job_broker(image) == Some(self.broker_id)
            && self.state == BrokerState::Running
            && !self.is_stale
    }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::{BrokerRecord, Record};

    use super::*;

    #[test]
    fn only_the_lowest_broker_in_service_runs_cluster_jobs_and_only_with_current_metadata() {
        let mut image = Image::default();
        for id in 0..4 {
            image.apply(&Record::Broker(BrokerRecord {
                broker_id: BrokerId(id),
                fenced: id == 0,
                in_controlled_shutdown: id == 1,
                epoch: ottla_types::BrokerEpoch::new(7).unwrap(),
                incarnation: uuid::Uuid::nil(),
                directory_ids: Vec::new(),
                endpoints: Vec::new(),
                replication_address: String::new(),
                rack: None,
                supported_levels: ottla_types::Levels::STABLE,
                offline_directories: Vec::new(),
                no_space: false,
                demotions: Vec::new(),
                flags: Default::default(),
                former_directory_ids: Vec::new(),
                default_flush_mode: Default::default(),
                directory_epoch: Default::default(),
            }));
        }
        let running = |id| Candidate {
            broker_id: BrokerId(id),
            state: BrokerState::Running,
            is_stale: false,
        };
        assert_eq!(
            [0, 1, 2, 3].map(|id| running(id).is_chosen(&image)),
            [false, false, true, false]
        );
        let stale = Candidate {
            is_stale: true,
            ..running(2)
        };
        let stopping = Candidate {
            state: BrokerState::ShuttingDown,
            ..running(2)
        };
        assert!(!stale.is_chosen(&image) && !stopping.is_chosen(&image));

        let chosen_after_demoting = |id| {
            let broker = image.brokers.get_mut(&BrokerId(id)).unwrap();
            let demotions = &mut std::sync::Arc::make_mut(broker).demotions;
            demotions.push(ottla_metadata::Demotion {
                directory: None,
                cause: ottla_types::DemotionCause::SlowDisk,
                evidence: String::new(),
                healthy_period_ms: 0,
            });
            cluster_job_broker(&image).map(BrokerId::get)
        };
        assert_eq!([2, 3].map(chosen_after_demoting), [Some(3), Some(2)]);
    }
}
