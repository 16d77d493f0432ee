//! Uploads each partition's tail: the records between the end of its remote log and a backup's
//! consistent cut. The tails of all partitions share objects. A partition's *chain* is the run of
//! tail objects that holds its tail.
//!
//! # Invariant
//! The objects from a chain's `first` to its `last` hold every batch of its partition from `base`
//! to `end`.

use std::collections::BTreeMap;

use ottla_broker::LedLog;
use ottla_bucket::{BucketError, DataRef, DataWriter, Part, PartitionPoint, names};
use ottla_storage::LogReader;
use ottla_types::{LeaderEpoch, Offset, PartitionId};

use super::protocol::Report;
use crate::{
    context::{Context, RemoteError},
    ownership,
    source::{bytes_in, has_changed, may_miss_tombstones, read_into, remote_log},
};

/// The maximum number of bytes of one partition that a backup round uploads as a tail. A larger
/// backlog is left to the segment uploads.
const ROUND_BYTES_MAX: usize = 256 << 20;
/// After this many rounds, a chain of up to `SHORT_BYTES` is uploaded again in one piece, so that
/// its old objects can be deleted.
pub(super) const CHAIN_ROUNDS_MAX: u64 = 600;
const SHORT_BYTES: usize = 8 << 20;

#[derive(Clone, Default)]
pub(super) struct Tails {
    rounds: u64,
    /// The highest point number so far. The collector relies on the order of the objects' names.
    number: u64,
    uploaded: usize,
    /// The tail objects that a chain still needs, by their sequence number among all uploads.
    objects: BTreeMap<usize, DataRef>,
    chains: BTreeMap<PartitionId, Chain>,
}

#[derive(Clone)]
struct Chain {
    leader_epoch: LeaderEpoch,
    base: Offset,
    end: Offset,
    touched: Offset,
    /// The sequence numbers of the chain's first and last tail object.
    first: usize,
    last: usize,
    /// The backup round in which the chain began.
    round: u64,
    bytes: usize,
    /// Places at which the chain can be shortened from the front, about every `SHORT_BYTES`.
    steps: Vec<ChainStep>,
}

/// The state of a [`Chain`] at one point of its growth.
#[derive(Clone, Copy, Debug)]
struct ChainStep {
    end: Offset,
    bytes: usize,
    /// The sequence number of the tail object that was being written.
    object: usize,
}

impl Chain {
    /// Shortens the chain now that the remote log ends at `base`. Returns `None` if so little would
    /// be left that it is better uploaded again.
    fn rebase(mut self, base: Offset) -> Option<Chain> {
        if base != self.base {
            let passed = self.steps.partition_point(|step| step.end <= base);
            if base < self.base || self.steps.len() - passed < 2 {
                return None;
            }
            if let Some(step) = self.steps.drain(..passed).next_back() {
                self.first = step.object;
            }
            self.base = base;
        }
        Some(self)
    }
}

impl Tails {
    /// Uploads the new records of `logs` for the restore point `number`. If this fails, the chains
    /// stay as they were.
    pub(super) async fn upload(
        &mut self,
        cx: &Context,
        number: u64,
        logs: Vec<(LedLog, LogReader)>,
    ) -> Result<Report, RemoteError> {
        let mut next = Tails {
            rounds: self.rounds + 1,
            number: self.number.max(number),
            ..self.clone()
        };
        let is_intact = self.is_intact(cx).await?;
        next.chains
            .retain(|id, _| is_intact && cx.broker.leads(*id));
        let mut writer = DataWriter::default();
        let mut included = Vec::new();
        let mut unknown = Vec::new();
        for (log, live) in logs {
            match next.extend(cx, &log, &live, &mut writer).await {
                Ok(chain) => included.push((log, chain)),
                Err(RemoteError::Bucket(error)) => return Err(error.into()),
                Err(error) => {
                    tracing::debug!(topic = %log.topic, partition = %log.id.partition, %error, "left out of the restore point");
                    unknown.push(log.id);
                }
            }
        }
        next.flush(cx, &mut writer).await?;
        if next.uploaded > self.uploaded {
            // Check the ownership record again: with a `file:` bucket, the objects may have gone to
            // a directory that is no longer mounted.
            ownership::check(cx).await?;
        }
        next.chains
            .extend(included.iter().map(|(log, chain)| (log.id, chain.clone())));
        let behind = included.extract_if(.., |(log, chain)| chain.end < log.high_watermark);
        unknown.extend(behind.map(|(log, _)| log.id));
        next.drop_unneeded();
        let positions = Vec::from_iter(next.objects.keys().copied());
        let partitions = included.into_iter().map(|(log, chain)| PartitionPoint {
            id: log.id,
            leader_epoch: log.leader_epoch,
            remote: remote_log(&log),
            end: chain.end,
            touched: chain.touched,
            first_tail: positions.partition_point(|position| *position < chain.first),
        });
        let part = Part {
            partitions: partitions.collect(),
            tails: next.objects.values().copied().collect(),
        };
        *self = next;
        Ok(Report { part, unknown })
    }

    /// Returns whether the uploaded tail objects are still readable. Checks the newest object,
    /// which a bucket that was rolled back would lack, and one older object, a different one in
    /// each round.
    async fn is_intact(&self, cx: &Context) -> Result<bool, RemoteError> {
        let turn = usize::try_from(self.rounds).unwrap_or(0) % self.objects.len().max(1);
        let mut objects = self.objects.values();
        for data in objects.next_back().into_iter().chain(objects.nth(turn)) {
            let name = names::tail(data.id);
            let error = match cx.bucket.get_index(&name, *data).await {
                Ok(_) => continue,
                // Check the object's size in a listing, because stores also report a read beyond
                // the end of a shortened object as `Unavailable`.
                Err(error @ BucketError::Unavailable { .. }) => {
                    let listed = cx.bucket.sizes(names::TAILS).await?;
                    data.check_listed(&name, &listed).err().ok_or(error)?
                }
                Err(error) => error,
            };
            tracing::warn!(%error, "uploading the tails again");
            return Ok(false);
        }
        Ok(true)
    }

    /// Adds a partition's new records to `writer`, and returns its chain. The chain may end before
    /// the consistent cut if the partition has too many new records.
    async fn extend(
        &mut self,
        cx: &Context,
        log: &LedLog,
        live: &LogReader,
        writer: &mut DataWriter,
    ) -> Result<Chain, RemoteError> {
        let remote = remote_log(log);
        let end = log.high_watermark;
        let mut chain = self.chain_to_extend(log, remote.end);
        let is_verified = log.remote.is_some_and(|remote| remote.is_verified());
        if !log.is_settled || !is_verified || chain.end > end || may_miss_tombstones(log) {
            return Err(RemoteError::Interrupted("the leader is new".to_owned()));
        }
        // Only the records below the last stable offset count as a backlog, because segment uploads
        // stop at an open transaction.
        let stable = chain.end..log.last_stable_offset;
        let may_be_behind = !stable.is_empty() && log.reader.size_bytes() > ROUND_BYTES_MAX as u64;
        if may_be_behind && bytes_in(cx, log, stable).await? > ROUND_BYTES_MAX as u64 {
            return Err(RemoteError::Interrupted(
                "its uploads are behind".to_owned(),
            ));
        }
        let limit = chain.bytes + ROUND_BYTES_MAX;
        while chain.end < end && chain.bytes <= limit {
            let before = writer.bytes();
            chain.end = read_into(cx, log, chain.end..end, writer).await?;
            chain.bytes += writer.bytes() - before;
            chain.last = self.uploaded;
            if chain.bytes - chain.steps.last().map_or(0, |step| step.bytes) > SHORT_BYTES {
                chain.steps.push(ChainStep {
                    end: chain.end,
                    bytes: chain.bytes,
                    object: chain.last,
                });
            }
            chain.touched = chain.touched.max(log.reader.cleaner_marks().touched);
            if writer.is_full() {
                self.flush(cx, writer).await?;
            }
        }
        chain.touched = chain.touched.max(remote.touched);
        // Reject the chain if compaction removed a value in favor of a record beyond the consistent
        // cut. A mirrored log also carries its source's compaction mark, which can be beyond the
        // log end and is passed on by a restore, so its own clean offset is used instead.
        let status = cx.broker.replica_status(log.id).ok_or_else(has_changed)?;
        let compacted = if chain.touched > status.log_end_offset {
            log.reader.cleaner_marks().clean
        } else {
            chain.touched
        };
        if compacted > end || log.reader.generation() != live.generation() {
            return Err(has_changed());
        }
        Ok(chain)
    }

    /// Returns the partition's chain from `base`, the end of its remote log. Starts an empty chain
    /// if the existing chain is from another leader epoch, or is due to be uploaded again.
    fn chain_to_extend(&self, log: &LedLog, base: Offset) -> Chain {
        let is_usable = |chain: &Chain| {
            chain.leader_epoch == log.leader_epoch
                && chain.base < chain.end
                && (self.rounds - chain.round < CHAIN_ROUNDS_MAX || chain.bytes > SHORT_BYTES)
        };
        let existing = self
            .chains
            .get(&log.id)
            .and_then(|chain| chain.clone().rebase(base));
        existing.filter(is_usable).unwrap_or(Chain {
            leader_epoch: log.leader_epoch,
            base,
            end: base,
            touched: Offset::ZERO,
            first: self.uploaded,
            last: self.uploaded,
            round: self.rounds,
            bytes: 0,
            steps: Vec::new(),
        })
    }

    /// Forgets the tail objects that no chain needs. An idle partition must not keep the objects
    /// after its last one, because they may hold other partitions' records that must be erased.
    fn drop_unneeded(&mut self) {
        let mut lasts = BTreeMap::<usize, usize>::new();
        for chain in self.chains.values().filter(|chain| chain.base < chain.end) {
            let last = lasts.entry(chain.first).or_default();
            *last = chain.last.max(*last);
        }
        let mut needed_until = None;
        self.objects.retain(|position, _| {
            needed_until = needed_until.max(lasts.get(position).copied());
            Some(*position) <= needed_until
        });
    }

    async fn flush(&mut self, cx: &Context, writer: &mut DataWriter) -> Result<(), RemoteError> {
        if writer.bytes() > 0 {
            let id = cx.bucket.new_object(self.number);
            let data = cx
                .bucket
                .put_data(&names::tail(id), id, std::mem::take(writer), Vec::new())
                .await?;
            self.objects.insert(self.uploaded, data);
            self.uploaded += 1;
        }
        Ok(())
    }
}
