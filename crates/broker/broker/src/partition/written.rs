//! What follows a leader's append, whether a producer or a mirror caused it.

use ottla_storage::AppendError;

use super::Partition;
use crate::env::Env;

impl Partition {
    pub(super) fn count_written(&self, env: &Env, records: u64, batches: usize, bytes: usize) {
        env.metrics.messages_in.add(records);
        env.metrics.batches_in.add_len(batches);
        env.metrics.bytes_in.add_len(bytes);
        self.disk.space.on_appended(bytes);
        let topic = &self.handle.topic_metrics;
        topic.messages_in.add(records);
        topic.batches_in.add_len(batches);
        topic.bytes_in.add_len(bytes);
    }

    pub(super) fn on_leader_append_failed(&mut self, env: &Env, error: &AppendError) {
        match error {
            AppendError::Io(_) => self.fail(env, error),
            AppendError::NoSpace => self.disk.space.mark_full(),
            AppendError::Corrupt(_)
            | AppendError::TooManyFiles
            | AppendError::Busy
            | AppendError::BatchTooLarge { .. }
            | AppendError::OutOfOrder { .. }
            | AppendError::EpochRegressed { .. }
            | AppendError::OffsetsExhausted => {}
        }
    }
}
