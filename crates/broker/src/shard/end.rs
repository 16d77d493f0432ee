//! How a shard ends: every log closed, or nothing done at all, as a killed process would.

use ottla_storage::PartitionMarks;
use tokio::sync::oneshot;
use tracing::warn;

use crate::{api::ProduceError, mailbox::ProduceInput};

use super::Shard;

/// How a shard's thread ends.
pub(crate) enum End {
    Close(oneshot::Sender<Vec<PartitionMarks>>),
    Kill,
}

impl Shard {
    /// Ends in one way or the other.
    pub(crate) fn end(self, end: End) {
        match end {
            End::Close(done) => self.close(done),
            End::Kill => self.kill(),
        }
    }

    /// Answers everybody, flushes and closes every log; gives the marks of those closed cleanly.
    ///
    /// The flush pool closes them, so that thousands wait for the disk side by side.
    fn close(mut self, done: oneshot::Sender<Vec<PartitionMarks>>) {
        self.refuse_queue(&ProduceError::ShuttingDown);
        let (closed, all_closed) = std::sync::mpsc::channel();
        for (id, mut partition) in std::mem::take(&mut self.partitions) {
            let mark = partition.marks();
            let Some(log) = partition.end(&self.env, &ProduceError::OutcomeUnknown) else {
                continue;
            };
            let closed = closed.clone();
            self.env.disk.flush_pool.submit(move || {
                let end = log.log_end_offset();
                match log.close() {
                    Ok(()) => {
                        let _ = closed.send(mark.map(|mark| PartitionMarks {
                            recovery_point: end,
                            ..mark
                        }));
                    }
                    Err(error) => warn!(%id, %error, "close log"),
                }
            });
        }
        drop(closed);
        // Ends when the last job has, with its sender.
        let marks = all_closed.iter().flatten().collect();
        let _ = done.send(marks);
    }

    /// Ends as a killed process would: nothing is flushed, nobody is answered in kind.
    fn kill(mut self) {
        self.refuse_queue(&ProduceError::OutcomeUnknown);
        for partition in self.partitions.values_mut() {
            drop(partition.end(&self.env, &ProduceError::OutcomeUnknown));
        }
    }

    fn refuse_queue(&self, why: &ProduceError) {
        refuse_all(self.env.mailbox.close().produces, why);
    }
}

/// Answers what has not been appended.
pub(super) fn refuse_all(produces: impl IntoIterator<Item = ProduceInput>, why: &ProduceError) {
    for produce in produces {
        produce.ticket.answer(Err(why.clone()));
    }
}
