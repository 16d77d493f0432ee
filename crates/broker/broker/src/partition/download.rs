//! Fills the log of a partition that is being restored, as a follower's is filled (ADR 49).

use ottla_storage::CleanerMarks;
use ottla_types::Offset;

use super::{Now, Partition};
use crate::{api::Download, env::Env};

impl Partition {
    /// Returns the flushed offset, or why the download must begin again.
    pub(crate) fn on_download(
        &mut self,
        env: &Env,
        now: Now,
        step: Download,
    ) -> Result<Offset, String> {
        if let Download::Pulled(pulled) = step {
            return self.on_pulled(env, now, *pulled);
        }
        if !self.metadata.is_restoring || self.metadata.leader.is_some() {
            return Err("the partition is not being restored".to_owned());
        }
        if self.is_replication_blocked() || self.disk.space.stalled() {
            return Err("the disk is full or has stalled".to_owned());
        }
        if let Download::Begin { start, .. } = step {
            self.restart_at(env, now, start);
            self.perform(env, now);
        }
        let log = self.log.as_mut().ok_or("the log cannot be opened")?;
        let result = match step {
            Download::Begin { start, .. }
                if log.size_bytes() > 0 || log.log_end_offset() != start =>
            {
                return Err("the log cannot be reset".to_owned());
            }
            Download::Begin { touched, .. } => {
                let marks = CleanerMarks {
                    touched,
                    ..CleanerMarks::default()
                };
                log.continue_from(marks).map(drop).map_err(Into::into)
            }
            Download::Append(batches) => {
                self.disk.space.on_appended(batches.len());
                log.append_as_follower(&[batches], now.wall)
            }
            Download::Flush | Download::Pulled(_) => Ok(()),
        };
        self.refresh_epochs();
        self.on_log_changed(env, now);
        self.start_flush(env);
        if let Err(error) = &result
            && self.disk.log_dir.failed()
        {
            self.fail(env, error);
        }
        result.map_err(|error| error.to_string())?;
        Ok(self.replica.marks().flushed_offset)
    }
}
