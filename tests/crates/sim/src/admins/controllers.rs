//! The controller of the admin simulation: a metadata state machine with its full history and a few
//! idle brokers.

use std::{collections::BTreeSet, sync::Arc};

use ottla_metadata::{ClusterState, Command, Image, Outcome, Registration};
use ottla_types::{BrokerEpoch, BrokerId, FlushMode, Level};

/// Number of registered brokers. Their ids start at 1.
pub(super) const BROKERS: usize = 4;

pub(super) struct Controllers {
    state: ClusterState,
    states: Vec<Arc<Image>>,
}

impl Default for Controllers {
    fn default() -> Controllers {
        let mut controllers = Controllers {
            state: ClusterState::default(),
            states: vec![Arc::default()],
        };
        let finalization = Command::UpdateFeatures {
            levels: [(Level::FEATURE.to_owned(), ottla_types::Levels::STABLE.max.0)].into(),
            validate_only: false,
        };
        controllers.commit(&finalization);
        for broker_id in live() {
            controllers.add(broker_id);
        }
        controllers
    }
}

pub(super) fn live() -> BTreeSet<BrokerId> {
    (1..).take(BROKERS).map(BrokerId).collect()
}

impl Controllers {
    fn add(&mut self, broker_id: BrokerId) {
        let (outcome, _) = self.commit(&Command::RegisterBroker(Registration {
            broker_id,
            cluster_id: None,
            formation_id: None,
            incarnation: uuid::Uuid::from_u128(1),
            replaces: None,
            directory_ids: Vec::new(),
            endpoints: Vec::new(),
            replication_address: String::new(),
            rack: None,
            supported_levels: ottla_types::Levels::STABLE,
            unclean: false,
            damaged: BTreeSet::new(),
            unopened: BTreeSet::new(),
            missing: BTreeSet::new(),
            unwritten: BTreeSet::new(),
            power_cut: None,
            default_flush_mode: FlushMode::Fsync,
            directory_epoch: Default::default(),
            directory_epochs: Vec::new(),
            offline_directories: Vec::new(),
        }));
        let broker_epoch = match outcome {
            Outcome::Registered { broker_epoch } => broker_epoch,
            _ => BrokerEpoch::ZERO,
        };
        self.commit(&Command::UnfenceBroker {
            broker_id,
            broker_epoch,
        });
    }

    /// Returns every metadata image so far, oldest first.
    pub(super) fn states(&self) -> &[Arc<Image>] {
        &self.states
    }

    pub(super) fn image(&self) -> &Image {
        self.state.image()
    }

    /// Applies a command. Returns its outcome and whether the metadata changed.
    pub(super) fn commit(&mut self, command: &Command) -> (Outcome, bool) {
        let applied = self.state.apply(self.image().index + 1, command, &live());
        let changed = !applied.records.is_empty();
        if changed {
            self.states.push(Arc::new(self.image().clone()));
        }
        (applied.outcome, changed)
    }
}
