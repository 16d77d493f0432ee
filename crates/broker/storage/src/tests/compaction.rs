//! Helpers for the compaction tests.

use std::collections::BTreeMap;

use ottla_records::{BatchBuilder, BatchHeader, Codec, decode_records};
use ottla_types::WallClockMs;

use super::support::{NOW, TestLog, config, epoch};
use crate::{
    CleanError, CleanLimits, CleanPass, CleanStats, CleanStep, CompactionConfig, LogConfig,
};

mod base_offsets;
mod faults;
mod moves;
mod replicas;
mod rules;
mod start;
mod transaction_model;
mod transactions;

const RETENTION_MS: i64 = 1_000;
const LIMITS: CleanLimits = CleanLimits {
    key_map_bytes: 1 << 20,
    io_buffer_bytes: 300,
    free_bytes_min: 0,
};
/// A configuration that compacts records as soon as they are a millisecond old.
const EAGER: CompactionConfig = CompactionConfig {
    min_dirty_ratio: 0.0,
    min_lag_ms: 0,
    max_lag_ms: Some(1),
    delete_retention_ms: RETENTION_MS.unsigned_abs(),
};

fn compacted(compaction: CompactionConfig) -> TestLog {
    TestLog::new(LogConfig {
        cleanup_delete: false,
        compaction: Some(compaction),
        ..config()
    })
}

fn after(ms: i64) -> WallClockMs {
    WallClockMs(NOW.0 + ms)
}

impl TestLog {
    /// Appends one batch of `key=value` records; `key` alone is a tombstone, and `?` the null key.
    fn put_with(&mut self, mut builder: BatchBuilder, records: &str) {
        for record in records.split(' ') {
            let mut parts = record.split('=').map(str::as_bytes);
            builder.push(
                NOW.0,
                parts.next().filter(|key| key != b"?"),
                parts.next(),
                &[],
            );
        }
        let leader_epoch = self.log.latest_epoch().unwrap_or(epoch(0));
        self.log
            .append_as_leader(builder.build(), leader_epoch, NOW)
            .unwrap();
    }

    fn put(&mut self, records: &str) {
        self.put_with(BatchBuilder::new(NOW.0), records);
    }

    /// Appends several segments of overwritten and deleted keys, in all codecs and several leader
    /// epochs.
    fn put_many(&mut self, batches: std::ops::Range<i32>) {
        let codecs = [
            Codec::None,
            Codec::Gzip,
            Codec::Snappy,
            Codec::Lz4,
            Codec::Zstd,
        ];
        for (n, codec) in batches.zip(codecs.into_iter().cycle()) {
            self.log
                .assign_epoch(epoch(n / 16), self.log.log_end_offset());
            let once = if n % 4 == 0 { n } else { 0 };
            let records = format!("k{}={n} once{once}={n} k{}", n % 11, n % 7);
            self.put_with(BatchBuilder::new(NOW.0).codec(codec), &records);
        }
    }

    fn begin_pass(&mut self, now: WallClockMs, limits: CleanLimits) -> Option<CleanPass> {
        let end = self.log.log_end_offset();
        self.log.plan_cleaning(now, end, false).unwrap();
        self.flush();
        let plan = self.log.plan_cleaning(now, end, false).unwrap()?;
        plan.is_due.then(|| self.log.begin_cleaning(plan, limits))
    }

    fn run_pass(&mut self, mut pass: CleanPass) -> Result<CleanStats, CleanError> {
        let result = (|| {
            while pass.step()? != CleanStep::Done {
                self.log.apply_cleaning(&mut pass)?;
            }
            Ok(pass.stats())
        })();
        pass.close();
        result
    }

    /// Runs a pass if one is due `ms` after the records were written.
    fn clean(&mut self, ms: i64) -> Option<CleanStats> {
        let pass = self.begin_pass(after(ms), LIMITS)?;
        Some(self.run_pass(pass).unwrap())
    }

    fn headers(&self) -> Vec<BatchHeader> {
        self.contents()
            .iter()
            .map(|batch| BatchHeader::parse(batch).unwrap())
            .collect()
    }

    /// Returns every record as `offset:key=value`.
    fn records(&self) -> Vec<String> {
        let text = |bytes: bytes::Bytes| String::from_utf8(bytes.to_vec()).unwrap();
        let records = self
            .contents()
            .into_iter()
            .flat_map(|batch| decode_records(&batch, 1 << 20).unwrap());
        records
            .map(|record| {
                let value = record.value.map(|value| format!("={}", text(value)));
                format!(
                    "{}:{}{}",
                    record.offset,
                    record.key.map_or("?".into(), text),
                    value.unwrap_or_default()
                )
            })
            .collect()
    }

    /// Returns the latest record of each live key, as a consumer of the whole log would see it.
    fn table(&self) -> BTreeMap<String, String> {
        let key = |record: &str| record.split([':', '=']).nth(1).unwrap().to_owned();
        let mut table = BTreeMap::new();
        table.extend(
            self.records()
                .into_iter()
                .map(|record| (key(&record), record)),
        );
        table.retain(|_, record: &mut String| record.contains('='));
        table
    }
}
