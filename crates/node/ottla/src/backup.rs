//! Reads a bucket for `ottla backup list` and `ottla backup verify`.

use std::collections::BTreeSet;

use ottla_bucket::{Bucket, BucketError, OpenError};
use ottla_cli::{BucketArguments, BucketReport, Reading, RestorePoint};
use ottla_config::{ConfigErrors, ServerConfig};
use ottla_remote::{Points, RemoteError};
use ottla_server::ExitReason;

/// The environment variable with the bucket's options. They contain secrets, so there is no
/// command-line argument for them: other users of the machine could see it.
const OPTIONS_VARIABLE: &str = "OTTLA_REMOTE_STORAGE_OPTIONS";
const CACHE_BYTES: usize = 64 << 20;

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
    reading: Reading,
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
    reading: Reading,
) -> Result<BucketReport, ReadError> {
    let mut ids = bucket.points().await?;
    ids.retain(|id| time_ms.is_none_or(|limit| id.time.0 <= limit));
    if reading == Reading::Verify && !ids.is_empty() {
        ids = vec![Points(ids).newest_complete()?];
    }
    let points = ids.iter().map(|id| RestorePoint {
        time_ms: id.time.0,
        is_complete: id.is_complete,
    });
    let mut report = BucketReport {
        points: points.collect(),
        ..BucketReport::default()
    };
    let Some(&last) = ids.last() else {
        return Ok(report);
    };
    match bucket.get_point(last).await {
        Ok(point) => {
            if reading == Reading::Verify {
                let (bytes, errors) = ottla_remote::verify(bucket, &point).await;
                let distinct = BTreeSet::from_iter(errors.iter().map(ToString::to_string));
                report.verified_bytes = bytes;
                report.errors.extend(distinct);
            }
            report.erasure_conflicts = point.erasure_conflicts;
        }
        Err(error) => report.errors.push(error.to_string()),
    }
    Ok(report)
}
