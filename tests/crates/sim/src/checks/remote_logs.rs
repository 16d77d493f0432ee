//! Checks the remote logs against the committed records, and the replicas against them (guarantee
//! `upload-before-delete`).

mod points;

use std::collections::{BTreeMap, BTreeSet};

use ottla_bucket::{BucketError, Segment, names};
use ottla_invariants::BatchFacts;
use ottla_metadata::{PointId, RemoteLog};
use ottla_records::{batches, check_crc};
use ottla_storage::CleanerMarks;
use ottla_types::{Offset, PartitionId};

use super::Checker;
use crate::{
    params::Micros,
    state::{bucket::direct, replicas::ReplicaState},
};

/// What the bucket must hold.
#[derive(Default)]
pub(crate) struct RemoteLogs {
    /// Each committed remote log, with the names of its objects.
    logs: BTreeMap<PartitionId, (RemoteLog, BTreeSet<String>)>,
    /// The highest end offset that each remote log has had.
    confirmed: BTreeMap<PartitionId, i64>,
    /// The listed restore points, with the names of their objects.
    points: BTreeMap<PointId, BTreeSet<String>>,
    /// When the last complete restore point was stored.
    backed_up_at: Micros,
}

impl RemoteLogs {
    /// Returns the offset below which a replica may have deleted its records.
    pub(crate) fn confirmed(&self, id: PartitionId) -> i64 {
        self.confirmed.get(&id).copied().unwrap_or(0)
    }
}

impl Checker<'_> {
    /// Returns whether a broker would read an offset from the bucket.
    pub(crate) fn is_remote(&self, node: usize, id: PartitionId, offset: i64) -> bool {
        let seen = self.checks.seen.get(&(node, id));
        self.params.bucket.is_some() && seen.is_some_and(|seen| offset < seen.log_start)
    }

    /// Returns the log start offset that clients see, given that of a local log.
    pub(crate) fn first_offset(&self, id: PartitionId, local_start: i64) -> i64 {
        let remote = self.controllers.image().remote_log(id);
        // A quorum recovery gives partitions without uploads an empty remote log, which is skipped
        // here.
        remote
            .filter(|_| self.is_uploaded(id))
            .map_or(local_start, |log| log.start.get())
    }

    /// Checks the remote logs that a controller command has changed.
    pub(crate) fn check_remote_logs(&mut self) {
        let image = self.controllers.image();
        // A recovered quorum may point to objects that are gone, until a leader has read the
        // bucket.
        let logs = Vec::from_iter(
            image
                .all_remote_logs()
                .filter(|(_, log)| !log.may_be_outdated),
        );
        self.checks
            .remote
            .logs
            .retain(|id, _| logs.iter().any(|(known, _)| known == id));
        for (id, log) in image.all_remote_logs() {
            let confirmed = self.checks.remote.confirmed(id).max(log.end.get());
            self.checks.remote.confirmed.insert(id, confirmed);
        }
        for (id, log) in logs {
            if self
                .checks
                .remote
                .logs
                .get(&id)
                .is_none_or(|known| known.0 != log)
                && let Err(error) = self.check_remote_log(id, log)
            {
                self.violated(
                    "upload-before-delete",
                    format!("{log:?} is committed, but {error}"),
                );
            }
        }
    }

    fn check_remote_log(&mut self, id: PartitionId, log: RemoteLog) -> Result<(), BucketError> {
        let (before, known) = self.checks.remote.logs.remove(&id).unwrap_or_default();
        let start = log.start.get();
        let promises = &mut self.clients.promises;
        if self.params.retention_bytes.is_some() {
            promises.deleting(id, start);
        }
        if start > promises.deleted(id) {
            self.violated(
                "acked-records-survive",
                format!("{id}: nobody deleted up to {start}"),
            );
        } else if log.start < before.start {
            let message = format!("{id}: the log start fell from {} to {start}", before.start);
            self.violated("monotonic-offsets", message);
        }
        for (is_reached, point) in [
            (log.start > before.start, "a remote log was trimmed"),
            (log.end < before.end, "a remote log was cut back"),
            (log.clean > before.clean, "a remote log was compacted"),
        ] {
            is_reached.then(|| self.trace.reach(point));
        }
        self.check_remote_epochs(id, &log)?;
        let (segments, needed) = self.segments_of(id, &log)?;
        let mut next = log.start;
        for segment in segments {
            if segment.start > next {
                self.violated(
                    "upload-before-delete",
                    format!("{id}: the bucket lacks offset {next}"),
                );
            }
            next = segment.end;
            if !known.contains(&names::segment(id, segment.data.id)) {
                self.trace.reach("a segment was uploaded");
                self.check_segment(id, segment)?;
            }
        }
        if next != log.end {
            self.violated(
                "upload-before-delete",
                format!("{id}: {log:?} ends at {next}"),
            );
        }
        self.checks.remote.logs.insert(id, (log, needed));
        self.check_needed_objects();
        Ok(())
    }

    /// Checks that the manifest has the leader epoch of each batch in its last segment.
    fn check_remote_epochs(&mut self, id: PartitionId, log: &RemoteLog) -> Result<(), BucketError> {
        let Some(segment) = self.segments_of(id, log)?.0.pop() else {
            return Ok(());
        };
        let bucket = &self.objects.direct;
        let name = names::segment(id, segment.data.id);
        let epochs = direct(bucket.get_manifest(id, log))?.epochs;
        let index = direct(bucket.get_index(&name, segment.data))?;
        let bytes = direct(bucket.get_chunks(&name, &index.chunks))?.concat();
        for (header, _) in batches(&bytes).map_while(Result::ok) {
            let offset = header.last_offset();
            let is_served = header.record_count > 0 && (log.start..segment.end).contains(&offset);
            let listed = epochs.iter().rfind(|(_, start)| *start <= offset);
            if is_served && listed.map(|(epoch, _)| *epoch) != header.leader_epoch() {
                self.violated(
                    "log-matching",
                    format!("{id}: the manifest has {epochs:?} for {header:?}"),
                );
            }
        }
        Ok(())
    }

    /// Returns the segments of a remote log from its start on, and the names of its objects.
    fn segments_of(
        &self,
        id: PartitionId,
        log: &RemoteLog,
    ) -> Result<(Vec<Segment>, BTreeSet<String>), BucketError> {
        let bucket = &self.objects.direct;
        let mut segments = direct(bucket.get_segments(id, &direct(bucket.get_manifest(id, log))?))?;
        segments.retain(|segment| segment.end > log.start);
        let needed = segments
            .iter()
            .map(|segment| names::segment(id, segment.data.id));
        let needed = needed.chain(log.manifest.map(|manifest| names::manifest(id, manifest)));
        let needed = needed.collect();
        Ok((segments, needed))
    }

    /// Checks the batches of a segment. Returns the offsets of their records, in a compacted log.
    fn check_segment(
        &mut self,
        id: PartitionId,
        segment: Segment,
    ) -> Result<Vec<i64>, BucketError> {
        let bucket = &self.objects.direct;
        let name = names::segment(id, segment.data.id);
        let index = direct(bucket.get_index(&name, segment.data))?;
        let bytes = direct(bucket.get_chunks(&name, &index.chunks))?.concat();
        let valid = batches(&bytes).map_while(Result::ok);
        let valid = valid.take_while(|(header, _)| header.next_offset() <= segment.end);
        let bytes = &bytes[..valid.map(|(_, batch)| batch.len()).sum()];
        Ok(self
            .check_uploaded("upload-before-delete", id, segment.start.get(), bytes)
            .1)
    }

    /// Checks that `bytes` are the committed batches from offset `next` on, or what compaction has
    /// left of them. Returns their end and, in a compacted log, the offsets of their records.
    pub(crate) fn check_uploaded(
        &mut self,
        rule: &'static str,
        id: PartitionId,
        mut next: i64,
        bytes: &[u8],
    ) -> (i64, Vec<i64>) {
        let mut offsets = Vec::new();
        for (header, batch) in batches(bytes).map_while(Result::ok) {
            let facts = BatchFacts::of(&header);
            let committed = self.checks.committed.batches(id);
            let expected =
                committed.get(committed.partition_point(|batch| batch.next < facts.next));
            let is_valid = match &mut self.checks.compaction {
                None => expected == Some(&facts) && facts.base <= next,
                Some(_) if header.record_count == 0 => expected.is_some(),
                Some(compaction) => {
                    let originals = &mut compaction.originals;
                    let restored = &mut Vec::new();
                    let parsed = originals.restore(id, facts.base, batch, restored, &mut offsets);
                    parsed.is_ok() && expected == restored.last()
                }
            };
            if !is_valid || !check_crc(batch) {
                let message =
                    format!("{id}: the bucket has {facts:?} after {next}, not {expected:?}");
                self.violated(rule, message);
            }
            next = facts.next;
        }
        (next, offsets)
    }

    /// Checks that a replica has deleted only records that were in the bucket, or below the log
    /// start offset. For the current leader they must still be there.
    pub(super) fn check_local_start(&mut self, node: usize, id: PartitionId, seen: &ReplicaState) {
        let image = self.controllers.image();
        let Some(record) = image.partition(id).filter(|_| self.is_uploaded(id)) else {
            return;
        };
        let log = image.remote_log(id).unwrap_or_default();
        let start = seen.log_start;
        let leads = seen.leads && seen.leader_epoch == record.leader_epoch().get();
        if start > self.checks.remote.confirmed(id)
            || (leads && !log.may_be_outdated && start > log.end.get())
        {
            let message = format!("broker {} {id} starts at {start}, after {log:?}", node + 1);
            self.violated("upload-before-delete", message);
        }
    }

    fn is_uploaded(&self, id: PartitionId) -> bool {
        let configs = || {
            self.controllers
                .image()
                .topic_configs(&self.controllers.topic_name(id)?)
        };
        self.params.bucket.is_some_and(|params| {
            params.backup_ms > 0
                || configs().is_some_and(|configs| configs.contains_key("remote.storage.enable"))
        })
    }

    pub(crate) fn check_deletion(&mut self) {
        self.trace.reach("objects were deleted");
        let contents = self.objects.store.contents.lock();
        self.checks
            .remote
            .points
            .retain(|id, _| contents.objects.contains_key(&names::point(*id)));
        drop(contents);
        self.check_needed_objects();
    }

    /// Checks that the objects of all remote logs and listed restore points exist.
    fn check_needed_objects(&mut self) {
        let contents = self.objects.store.contents.lock();
        let logs = self
            .checks
            .remote
            .logs
            .values()
            .map(|known| ("upload-before-delete", None, &known.1));
        let points = self.checks.remote.points.iter();
        let mut all =
            logs.chain(points.map(|(id, needed)| ("consistent-restore", Some(*id), needed)));
        let missing = all.find_map(|(rule, point, needed)| {
            let name = needed
                .iter()
                .find(|name| !contents.objects.contains_key(*name))?;
            let user = point.map_or("its remote log".to_owned(), names::point);
            Some((rule, format!("{name} is missing, and {user} needs it")))
        });
        drop(contents);
        if let Some((rule, message)) = missing {
            self.violated(rule, message);
        }
    }

    /// Describes what the uploads or backups have yet to do after the faults.
    pub(crate) fn unfinished_upload(&self) -> Option<String> {
        if self.params.bucket?.backup_ms > 0
            && self.checks.remote.backed_up_at <= self.faults.ended_at
        {
            return Some("no complete restore point was published".to_owned());
        }
        self.nodes.iter().find_map(|at| {
            let broker = at.broker.as_ref()?.handle();
            let remote = at.remote.as_ref()?;
            let problem = remote.remote.brief_status().problems.pop();
            let download = || {
                remote
                    .client
                    .is_downloading()
                    .then(|| "a download".to_owned())
            };
            let upload = || {
                let mut logs = self.partitions.iter().filter_map(|id| broker.led_log(*id));
                let end = |log: &ottla_broker::LedLog| log.remote.unwrap_or_default().log.end;
                let log = logs.find(|log| end(log) < log.reader.closed_offset())?;
                Some(format!("the upload of {} from {}", log.id, end(&log)))
            };
            let comparison = || {
                let mut logs = broker.led_logs(|_| true).into_iter();
                let log =
                    logs.find(|log| log.remote.is_some_and(|remote| !remote.is_verified()))?;
                Some(format!("the comparison of {} with the bucket", log.id))
            };
            let missing = problem
                .or_else(download)
                .or_else(upload)
                .or_else(comparison)?;
            Some(format!("broker {} waits for {missing}", at.id))
        })
    }

    /// Returns a compacted partition as one log: the bucket's records, and then the leader's.
    pub(super) fn both_tiers(&mut self, id: PartitionId) -> Option<ReplicaState> {
        let log = self.controllers.image().remote_log(id)?;
        let mut whole = self.checks.seen.get(&(self.leader_of(id)?, id))?.clone();
        let mut offsets = Vec::new();
        let local_start = whole.log_start;
        for segment in self.segments_of(id, &log).ok()?.0 {
            offsets.extend(self.check_segment(id, segment).ok()?);
        }
        offsets.retain(|offset| *offset < local_start);
        whole.stored.offsets.retain(|offset| *offset >= local_start);
        whole.stored.offsets.splice(..0, offsets);
        whole.log_start = log.start.get();
        whole.batches = self.checks.committed.batches(id).to_vec();
        // The two tiers have different cleaner offsets. The values set here disable the check of
        // `compaction-keeps-latest`.
        whole.stored.marks = CleanerMarks {
            purged: Offset::MAX,
            clean: Offset::ZERO,
            touched: Offset::MAX,
        };
        Some(whole)
    }

    /// Checks the compaction guarantees across the remote and local segments of each compacted
    /// partition.
    pub(crate) fn check_tiered_keys(&mut self) -> Option<()> {
        self.checks.compaction.as_ref()?;
        for id in [self.partitions, &self.transactions.output].concat() {
            let whole = self.both_tiers(id);
            let compaction = self.checks.compaction.as_ref()?;
            let highest = compaction.originals.highest.get(&id);
            if let Some(whole) =
                whole.filter(|_| highest.is_some_and(|highest| !highest.lost_replacements))
                && let Some((rule, offset, what)) = compaction.find_violation(id, &whole, self.now)
            {
                self.violated(
                    rule,
                    format!("{id}, both tiers: the record at {offset} {what}"),
                );
            }
        }
        Some(())
    }
}
