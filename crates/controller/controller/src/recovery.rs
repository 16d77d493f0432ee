//! `ottla quorum recover`: makes a stopped controller the only voter after the majority was lost. The
//! first controller of a clone is made in the same way (docs/internals/metadata.md#clones).
//!
//! # Invariants (guarantee `safe-quorum-recovery`)
//! * [`Survivor::inspect`] writes nothing, here or on another controller.
//! * [`Survivor::recover`] first makes a durable copy of the store, and then changes the store in
//!   one atomic write.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::future::{BoxFuture, join_all};

use ottla_metadata::{Image, sessions::Dial};
use ottla_rpc::raft::IdentifyReply;
use ottla_types::BrokerId;

use crate::{
    cluster::lineage_bytes,
    config::ControllerConfig,
    controller::STORE_DIRECTORY,
    peers::Peers,
    raft::{Address, ReplicaKey, Salvage},
    relation::Relation,
    store_files::{copy_store, empty_store},
};

/// How long another controller may take to respond.
const RESPONSE_LIMIT: Duration = Duration::from_secs(3);

/// Why a store could not be inspected or recovered. The store is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The directory has no store, or one without metadata.
    #[error("{0} holds no metadata: run this on a controller that still has its disk")]
    Empty(PathBuf),
    #[error("{0}")]
    Store(String),
    #[error("copy the controller's store: {0}")]
    Copy(#[from] io::Error),
}

/// A stopped controller's store, and what the other controllers report.
pub struct Survivor {
    path: PathBuf,
    address: Address,
    salvage: Salvage,
    /// The state of each other controller, in words.
    pub others: Vec<(BrokerId, String)>,
    /// The reasons not to recover from this store; empty if there are none.
    pub objections: Vec<String>,
}

impl Survivor {
    /// Reads the store, and contacts every configured or stored member. Blocks while it reads.
    ///
    /// # Errors
    /// The store is missing, empty, damaged or another node's.
    pub fn inspect(
        config: ControllerConfig,
    ) -> BoxFuture<'static, Result<Survivor, RecoveryError>> {
        Box::pin(async move {
            let mut survivor = Survivor::read(&config)?;
            let me = survivor.salvage.me;
            let mut addresses = addresses(&survivor.salvage, &config);
            addresses.remove(&me.node_id);
            let cluster_id = survivor.image().cluster_id.clone().unwrap_or_default();
            let cluster_id = Arc::new(OnceLock::from(cluster_id));
            let peers = Peers::new(me, &config.voters, cluster_id, config.connector.clone());
            let calls = addresses.values().map(|address| contact(&peers, address));
            let replies = join_all(calls).await;
            survivor.judge(addresses.into_keys().zip(replies));
            Ok(survivor)
        })
    }

    /// Reads the store, and contacts no other controller. Blocks.
    ///
    /// # Errors
    /// As for [`Survivor::inspect`].
    pub fn read(config: &ControllerConfig) -> Result<Survivor, RecoveryError> {
        let path = config.data_dir.join(STORE_DIRECTORY);
        if !crate::has_store(&path) {
            return Err(RecoveryError::Empty(path));
        }
        let salvage = Salvage::read(&path, config.supported_levels).map_err(store_error)?;
        if salvage.metadata.image().cluster_id.is_none() {
            return Err(RecoveryError::Empty(path));
        }
        let owner = salvage.me.node_id;
        if owner != config.node_id {
            return Err(store_error(format!("the store belongs to node {owner}")));
        }
        Ok(Survivor {
            path,
            address: addresses(&salvage, config)
                .remove(&owner)
                .unwrap_or_default(),
            objections: Vec::from_iter(salvage.superseded.clone()),
            others: Vec::new(),
            salvage,
        })
    }

    /// Returns the metadata that a recovery would keep.
    pub fn image(&self) -> &Image {
        self.salvage.metadata.image()
    }

    pub fn voters(&self) -> Vec<BrokerId> {
        let voters = self.salvage.raft.all_voters();
        voters.iter().map(|key| key.node_id).collect()
    }

    /// Returns the term and index of the last log entry.
    pub fn last_entry(&self) -> (u64, u64) {
        let last = self.salvage.raft.last_log;
        last.map_or((0, 0), |id| (id.leader_id.term, id.index))
    }

    /// Returns the last index that this controller knew to be committed.
    pub fn committed_index(&self) -> u64 {
        self.salvage.raft.committed.map_or(0, |id| id.index)
    }

    /// Returns whether the store can start without any other controller.
    pub fn is_only_voter(&self) -> bool {
        let Salvage { me, raft, .. } = &self.salvage;
        raft.all_voters() == BTreeSet::from([*me]) && self.salvage.superseded.is_none()
    }

    /// Makes this controller the only voter, whatever the objections. Returns the path of the copy
    /// of the former store. Blocks.
    ///
    /// # Errors
    /// The disk is full or failing, or the controller was started meanwhile.
    pub fn recover(self) -> Result<PathBuf, RecoveryError> {
        self.continue_alone(None)
    }

    /// Like [`Survivor::recover`], but the metadata becomes that of the new cluster `cluster_id`.
    ///
    /// # Errors
    /// As for [`Survivor::recover`].
    pub fn recover_as_clone(self, cluster_id: &str) -> Result<PathBuf, RecoveryError> {
        self.continue_alone(Some(cluster_id))
    }

    fn continue_alone(self, clone_id: Option<&str>) -> Result<PathBuf, RecoveryError> {
        let copy = copy_store(&self.path)?;
        let recovered = self.salvage.recover(&self.path, self.address, clone_id);
        recovered.map_err(store_error)?;
        Ok(copy)
    }

    fn judge(&mut self, contacts: impl Iterator<Item = (BrokerId, Contact)>) {
        let lineage = lineage_bytes(self.image());
        let mut available = BTreeSet::from([self.salvage.me]);
        for (node_id, contact) in contacts {
            let (state, objects) = match contact {
                Contact::Unreachable => ("is unreachable".to_owned(), false),
                Contact::Discovering => ("waits for its bootstrap servers".to_owned(), false),
                Contact::Failed(reason) => (format!("may be running: {reason}"), true),
                Contact::Reply(reply) => {
                    available.extend(ReplicaKey::parse(reply.node_id, &reply.directory_id).ok());
                    self.judge_reply(&reply, Relation::of(&lineage, &reply.lineage))
                }
            };
            if objects {
                self.objections
                    .push(format!("controller {node_id} {state}"));
            }
            self.others.push((node_id, state));
        }
        if !self.is_only_voter() && self.salvage.raft.is_majority(&available) {
            let reason = "with this controller, a majority of the voters is available: start it";
            self.objections.push(reason.to_owned());
        }
    }

    /// Describes a running controller, and returns whether its state is a reason not to recover.
    fn judge_reply(&self, reply: &IdentifyReply, relation: Relation) -> (String, bool) {
        let (state, objects) = match (relation, self.salvage.longer_log(reply)) {
            _ if reply.blank => ("is empty", false),
            (Relation::Unrelated, _) => ("has no metadata of this quorum", false),
            (Relation::Ancestor, _) => ("has metadata from before an earlier recovery", false),
            (Relation::Descendant | Relation::Diverged, _) => ("has already been recovered", true),
            (Relation::Same, _) if reply.leads => ("leads a working quorum", true),
            (Relation::Same, Some((term, index))) => {
                return (
                    format!("has a longer log (term {term}, index {index})"),
                    true,
                );
            }
            (Relation::Same, None) => ("runs, and its log is no longer than this one", false),
        };
        (state.to_owned(), objects)
    }
}

/// Empties the closed store at `path`, so that its controller joins a recovered quorum as a new voter.
/// Returns the path of the copy that it makes first. Blocks.
///
/// # Errors
/// The disk is full or failing.
pub fn set_store_aside(path: &Path) -> Result<PathBuf, RecoveryError> {
    let copy = copy_store(path)?;
    empty_store(path)?;
    Ok(copy)
}

/// Returns the address of every configured or stored member. A configured address has precedence.
fn addresses(salvage: &Salvage, config: &ControllerConfig) -> BTreeMap<BrokerId, Address> {
    let configured = config.voters.iter();
    let mut addresses = salvage.raft.addresses.clone();
    addresses.extend(configured.map(|voter| (voter.node_id, voter.address())));
    addresses
}

enum Contact {
    Reply(Box<IdentifyReply>),
    /// The controller has no store, and has not learned the node ids of its bootstrap servers yet.
    Discovering,
    Unreachable,
    /// The controller's port is open, but the call failed.
    Failed(String),
}

async fn contact(peers: &Peers, address: &Address) -> Contact {
    match peers.identify(address, RESPONSE_LIMIT).await {
        Ok(reply) => Contact::Reply(Box::new(reply)),
        Err(status) if crate::discovery::is_discovering(&status) => Contact::Discovering,
        Err(status) => match peers.dial(&address.to_string(), RESPONSE_LIMIT).await {
            Dial::Accepted => Contact::Failed(status.message().to_owned()),
            Dial::Refused | Dial::Unknown => Contact::Unreachable,
        },
    }
}

fn store_error(error: impl ToString) -> RecoveryError {
    RecoveryError::Store(error.to_string())
}
