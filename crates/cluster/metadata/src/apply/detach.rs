//! Cuts the ties of recovered metadata to other nodes. It may be a copy whose original still runs
//! (docs/internals/metadata.md#clones).

use super::MetadataDelta;
use crate::remote::BUCKET_OF_ORIGINAL;
use crate::{
    BrokerRecord, ClusterState, Mirror, MirrorState, QuorumRecord, Record, RemoteLog, RollbackCause,
};

impl ClusterState {
    /// Forgets the address of every voter and broker. With `clone_id`, the metadata also becomes that of
    /// a new cluster with this id, which only reads the bucket and has its mirrors paused.
    ///
    /// This is no command, and has no log index. Call it only right after [`crate::QuorumCommand::Recover`],
    /// whose result reaches other nodes as a snapshot.
    pub fn detach(&mut self, clone_id: Option<&str>) {
        let mut delta = MetadataDelta::new(&mut self.image);
        delta.forget_addresses();
        if let Some(cluster_id) = clone_id {
            delta.become_clone(cluster_id);
        }
    }
}

impl MetadataDelta<'_> {
    fn forget_addresses(&mut self) {
        self.emit(Record::Quorum(QuorumRecord {
            voters: Default::default(),
            added: Default::default(),
            ..self.image.quorum.clone()
        }));
        for broker in self.image.brokers.clone().into_values() {
            self.emit(Record::Broker(BrokerRecord {
                endpoints: Vec::new(),
                replication_address: String::new(),
                ..broker.as_ref().clone()
            }));
        }
    }

    fn become_clone(&mut self, cluster_id: &str) {
        self.emit(Record::Cluster {
            cluster_id: cluster_id.to_owned(),
            formation_id: self.image.formation_id,
        });
        self.record_rollback(self.image.index, RollbackCause::Clone);
        self.cut_from_original();
        if self.image.bucket.is_some() {
            self.emit(Record::Bucket(BUCKET_OF_ORIGINAL));
        }
        // The volumes may have been copied at different times. None is refused as an older copy: each
        // partition elects its longest log.
        for broker in self.image.brokers.clone().into_values() {
            let mut broker = broker.as_ref().clone();
            broker.directory_epoch.recorded = None;
            broker.directory_epoch.stale = false;
            self.emit(Record::Broker(broker));
        }
        // The original's later uploads are no part of the clone, so no leader must look for them.
        for (id, log) in Vec::from_iter(self.image.all_remote_logs()) {
            let log = RemoteLog {
                may_be_outdated: false,
                ..log
            };
            self.emit(Record::RemoteLog { id, log });
        }
        for (name, mirror) in self.image.mirrors.clone().iter() {
            if mirror.state != MirrorState::Promoted {
                let paused = Mirror {
                    state: MirrorState::Paused,
                    ..Mirror::clone(mirror)
                };
                self.emit(Record::Mirror(name.clone(), Some(Box::new(paused))));
            }
        }
    }
}
