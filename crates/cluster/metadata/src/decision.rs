//! Every decision of `apply` that a level of `ottla.version` has changed
//! (docs/internals/metadata.md#feature-levels).
//!
//! # Invariant
//! A decision keeps its level, and the code keeps the behaviour below that level, even once no
//! cluster runs there: a stored log holds commands, which must replay with their old result
//! (guarantee `consistent-metadata`).

use ottla_types::Level;

/// What `apply` does from some level on, and did not do before.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Decision {
    /// After an outage, followers compare their logs with the new leader's before they truncate.
    CompareLogsAfterOutage,
    /// A broker that returns with one of its former disks is judged per replica, not as a whole.
    JudgeFormerDisksPerReplica,
    /// Unregistering a broker that has replicas decommissions it, instead of failing.
    DecommissionOnUnregister,
    /// The first controller of a new cluster skips producer ids, as its successors do.
    SkipFirstProducerIds,
    /// A partition records that the controller placed it, which lets the balancer move it.
    RecordPlacement,
    /// Clients cannot create a topic with the prefix of a mirror's internal topics.
    ReserveMirrorPrefix,
    /// An undelete fails if none of a partition's brokers is registered any more.
    UndeleteNeedsBroker,
    /// An undelete asks the balancer to replace the replicas of brokers that have left.
    UndeleteReplacesReplicas,
    /// After a quorum recovery, an unclean election waits for the running replicas' log reports.
    AwaitReportsAfterRecovery,
    /// After a quorum recovery, an absent log that returns is not taken for complete.
    DoubtAbsentLogsAfterRecovery,
    /// A broker's static config can forbid the unclean elections that the controller's allows.
    BrokersVetoUncleanElections,

    /// The last live member that leaves an ISR deposes its disconnected leader, and stays electable.
    DeposeDisconnectedLeader,
    /// A mirror leaves alone the ACLs, quotas and users that it has not copied itself.
    MirrorSparesOtherAccess,

    /// A replica that never had a record stays electable without a second witness.
    TrustUnwrittenLog,
    /// With fsync, a failed disk counts as a crash, not as a loss of records.
    TrustSyncedLogOnFailedDisk,
    /// A leader that was elected for its length yields to a longer log while it still recovers.
    RecoveringLeaderYields,

    /// A partition records that it lacks replicas only because the cluster had too few brokers.
    RecordTooFewBrokers,
    /// A rollback of the metadata is recorded, and puts retention and compaction on hold.
    RecordRollback,
    /// A clone skips the original's producer ids, and records where its own records begin.
    CutCloneFromOriginal,
    /// A SCRAM credential records when it was created, so that brokers notice its deletion.
    RecordCredentialCreation,
    /// One of several disks keeps its replicas if it returns at once with a new id.
    RecognizeRelabelledDisk,
    /// A late repetition of a disk's failure report leaves alone the replicas that have changed since.
    IgnoreLateDiskFailure,
    /// After a quorum recovery, leaders look for lost uploads even if the survivor knew no bucket.
    DoubtUploadsToUnknownBucket,
}

impl Decision {
    pub(crate) fn applies_at(self, level: Level) -> bool {
        level >= self.first_level()
    }

    fn first_level(self) -> Level {
        match self {
            Decision::CompareLogsAfterOutage
            | Decision::JudgeFormerDisksPerReplica
            | Decision::DecommissionOnUnregister
            | Decision::SkipFirstProducerIds
            | Decision::RecordPlacement
            | Decision::ReserveMirrorPrefix
            | Decision::UndeleteNeedsBroker
            | Decision::UndeleteReplacesReplicas
            | Decision::AwaitReportsAfterRecovery
            | Decision::DoubtAbsentLogsAfterRecovery
            | Decision::BrokersVetoUncleanElections => Level::V2,
            Decision::DeposeDisconnectedLeader | Decision::MirrorSparesOtherAccess => Level::V3,
            Decision::TrustUnwrittenLog
            | Decision::TrustSyncedLogOnFailedDisk
            | Decision::RecoveringLeaderYields => Level::V4,
            Decision::RecordTooFewBrokers
            | Decision::RecordRollback
            | Decision::CutCloneFromOriginal
            | Decision::RecordCredentialCreation
            | Decision::RecognizeRelabelledDisk
            | Decision::IgnoreLateDiskFailure
            | Decision::DoubtUploadsToUnknownBucket => Level::V5,
        }
    }
}
