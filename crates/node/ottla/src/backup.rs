//! Reads a bucket for `ottla backup list` and `ottla backup verify`.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use futures::{StreamExt as _, stream};

use ottla_bucket::{Bucket, BucketError, OpenError, Point};
use ottla_cli::{BucketArguments, BucketReport, Reading, RestorePoint};
use ottla_config::{ConfigErrors, ServerConfig};
use ottla_remote::{Points, RemoteError};
use ottla_server::ExitReason;

/// The environment variable with the bucket's options. They contain secrets, so there is no
/// command-line argument for them: other users of the machine could see it.
const OPTIONS_VARIABLE: &str = "OTTLA_REMOTE_STORAGE_OPTIONS";
const CACHE_BYTES: usize = 64 << 20;
/// The maximum number of restore points that are downloaded concurrently.
const DOWNLOADS_MAX: usize = 4;

/// Why a backup command cannot read its bucket.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("{0}")]
    Sources(ExitReason),
    #[error("invalid configuration:\n{0}")]
    Config(ConfigErrors),
    #[error("no bucket is named: use --url, or --config with ottla.remote.storage.url")]
    NoBucket,
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error(transparent)]
    Remote(#[from] RemoteError),
}

pub(crate) fn read(
    arguments: &BucketArguments,
    reading: &Reading,
) -> Result<BucketReport, ReadError> {
    let (url, options) = locate(arguments)?;
    let store = ottla_bucket::open(url.trim_end_matches('/'), &options)?;
    let bucket = Bucket::new(store, CACHE_BYTES);
    ottla_bucket::runtime().block_on(inspect(&bucket, arguments.time, reading))
}

/// Returns the URL and the options of the bucket.
fn locate(arguments: &BucketArguments) -> Result<(String, String), ReadError> {
    if let Some(url) = &arguments.url {
        let options = std::env::var(OPTIONS_VARIABLE).unwrap_or_default();
        return Ok((url.clone(), options));
    }
    let sources = ottla_server::read_sources(arguments.config.clone(), Vec::new())
        .map_err(ReadError::Sources)?;
    let loaded = ServerConfig::load(&sources).map_err(ReadError::Config)?;
    let remote = loaded.config.remote;
    remote
        .map(|remote| (remote.url, remote.options))
        .ok_or(ReadError::NoBucket)
}

async fn inspect(
    bucket: &Bucket,
    time_ms: Option<i64>,
    reading: &Reading,
) -> Result<BucketReport, ReadError> {
    let mut ids = bucket.points().await?;
    ids.retain(|id| time_ms.is_none_or(|limit| id.time.0 <= limit));
    if *reading == Reading::Verify && !ids.is_empty() {
        ids = vec![Points(ids).newest_complete()?];
    }
    let points = ids.iter().map(|id| RestorePoint {
        time_ms: id.time.0,
        is_complete: id.is_complete,
        partitions: BTreeMap::new(),
    });
    let mut report = BucketReport {
        points: points.collect(),
        ..BucketReport::default()
    };
    if let Reading::ListTopic(topic) = reading {
        let download = async |id| Ok(offsets_of(topic, &bucket.get_point(id).await?));
        let downloads = stream::iter(ids.iter().copied()).map(download);
        let found: Vec<_> = downloads.buffered(DOWNLOADS_MAX).collect().await;
        for (mut point, found) in std::mem::take(&mut report.points).into_iter().zip(found) {
            match found {
                Ok(partitions) => point.partitions = partitions,
                // The point has expired since it was listed.
                Err(BucketError::Missing(_)) => continue,
                Err(error) => report.errors.push(error.to_string()),
            }
            report.points.push(point);
        }
    }
    let Some(&last) = ids.last() else {
        return Ok(report);
    };
    match bucket.get_point(last).await {
        Ok(point) => {
            if *reading == Reading::Verify {
                let (bytes, errors) = ottla_remote::verify(bucket, &point).await;
                let distinct = BTreeSet::from_iter(errors.iter().map(ToString::to_string));
                report.verified_bytes = bytes;
                report.errors.extend(distinct);
            }
            report.erasure_conflicts = point.erasure_conflicts;
        }
        Err(error) => report.errors.push(error.to_string()),
    }
    report.errors.dedup();
    Ok(report)
}

/// Returns the offsets that a restore of `topic` from `point` would have, by partition.
fn offsets_of(topic: &str, point: &Point) -> BTreeMap<i32, Range<i64>> {
    let Some(topic) = point.image.topic(topic) else {
        return BTreeMap::new();
    };
    // A partition that is in no part of the point is empty.
    let numbers = topic.partitions.keys();
    let mut offsets = BTreeMap::from_iter(numbers.map(|number| (number.get(), 0..0)));
    for (_, partition) in point.partitions() {
        if partition.id.topic_id == topic.topic_id {
            let range = partition.remote.start.get()..partition.end.get();
            offsets.insert(partition.id.partition.get(), range);
        }
    }
    offsets
}
