//! The stores of the `object_store` crate, chosen by a URL.

use std::{
    error::Error,
    fmt, fs, io,
    net::Ipv6Addr,
    ops::Range,
    os::unix::fs::PermissionsExt as _,
    sync::{
        Arc, LazyLock, Once,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, future::BoxFuture, stream};
use object_store::{
    ClientConfigKey, GetOptions, ObjectStore, PutMode, PutPayload, RetryConfig,
    aws::{AmazonS3Builder, AmazonS3ConfigKey},
    azure::{AzureConfigKey, MicrosoftAzureBuilder},
    gcp::{GoogleCloudStorageBuilder, GoogleConfigKey},
    local::LocalFileSystem,
    path::Path,
    prefix::PrefixStore,
};
use tokio::runtime::{Builder, Handle, Runtime};

use crate::{
    http::Http,
    names::POINTS,
    store::{BucketError, ObjectSizes, Store},
};

/// The base timeout of a request. One second is added for every `SLOWEST_BYTES_PER_SECOND` bytes.
const TIMEOUT: Duration = Duration::from_secs(30);
const SLOWEST_BYTES_PER_SECOND: u64 = 256 << 10;
/// The time for a listing, for many deletions, and for a download of unknown size.
const BULK_TIMEOUT: Duration = Duration::from_secs(300);
/// The largest download. A batch can be this large.
const DOWNLOAD_BYTES_MAX: u64 = 1 << 31;

/// Returns the separate runtime for bucket I/O, which keeps checksums and request signatures off
/// the threads that serve clients.
pub fn runtime() -> &'static Handle {
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
        let mut builder = Builder::new_multi_thread();
        builder
            .worker_threads(2)
            .max_blocking_threads(16)
            .thread_name("bucket");
        builder
            .enable_all()
            .build()
            .expect("threads can be started")
    });
    RUNTIME.handle()
}

struct Objects {
    store: Box<dyn ObjectStore>,
    /// The credentials to remove from error messages, in which a server may repeat them.
    secrets: Vec<String>,
    /// The directory of a `file:` bucket.
    directory: Option<String>,
    /// See [`Store::may_keep_versions`]. S3 shows its versioning in each put. No put shows the soft
    /// delete of Google's and Azure's stores, which new buckets can have by default.
    may_keep_versions: AtomicBool,
}

/// Why the client of a bucket cannot be created. The error never contains a credential.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    #[error("the options must have the form key=value,key=value")]
    MalformedOptions,
    #[error("{key} must be {expected}; commas separate the options")]
    InvalidAddress { key: String, expected: &'static str },
    /// The URL or an option was rejected. Only the text is kept, with the secrets removed.
    #[error("{reason}")]
    Client { reason: String },
}

/// Creates the client of a bucket, without any I/O. `options` has the form `key=value,…`.
///
/// # Errors
/// Fails if the URL or an option is invalid. The message holds no secret.
pub fn open(url: &str, options: &str) -> Result<Arc<dyn Store>, OpenError> {
    let pairs = options
        .split(',')
        .map(str::trim)
        .filter(|option| !option.is_empty());
    let pairs: Option<Vec<(&str, &str)>> = pairs.map(|option| option.split_once('=')).collect();
    let pairs = pairs.ok_or(OpenError::MalformedOptions)?;
    let given = pairs
        .iter()
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
    let variables = std::env::vars_os()
        .filter_map(|(key, value)| Some((key.into_string().ok()?, value.into_string().ok()?)))
        .filter(|(key, _)| {
            ["AWS_", "AZURE_", "GOOGLE_"]
                .iter()
                .any(|prefix| key.starts_with(prefix))
        });
    let is_secret = |(key, value): &(String, String)| {
        let key = key.to_ascii_lowercase();
        value.len() >= 8
            && ["key", "secret", "token"]
                .iter()
                .any(|word| key.contains(word))
    };
    let settings = Vec::from_iter(given.chain(variables));
    if !url.starts_with("file:") {
        settings
            .iter()
            .try_for_each(|(key, value)| check_address(key, value))?;
    }
    let secrets = Vec::from_iter(
        settings
            .into_iter()
            .filter(is_secret)
            .map(|(_, value)| value),
    );
    match build(url, &pairs) {
        Ok(store) => Ok(Arc::new(Objects {
            store,
            secrets,
            directory: url.strip_prefix("file://").map(str::to_owned),
            may_keep_versions: (url.starts_with("gs:") || url.starts_with("az:")).into(),
        })),
        Err(error) => Err(OpenError::Client {
            reason: describe(&*error, &secrets),
        }),
    }
}

/// Validates an endpoint or region setting. Error messages show these values, so they must hold no
/// credentials, and object_store 0.14 can panic on a malformed value.
fn check_address(key: &str, value: &str) -> Result<(), OpenError> {
    let lowercase = key.to_ascii_lowercase();
    let prefixes = ["aws_", "azure_storage_", "azure_"];
    let name = prefixes
        .iter()
        .find_map(|prefix| lowercase.strip_prefix(prefix));
    let is_plain = |text: &str, more: &str| {
        !text.is_empty()
            && text
                .chars()
                .all(|character| character.is_ascii_alphanumeric() || more.contains(character))
    };
    let is_endpoint = || {
        let rest = value
            .strip_prefix("http://")
            .or(value.strip_prefix("https://"))?;
        let authority = rest.split('/').next()?;
        let (host, port) = authority
            .rsplit_once(':')
            .filter(|_| !authority.ends_with(']'))
            .unwrap_or((authority, "0"));
        let is_host = match host.strip_prefix('[') {
            Some(address) => address.strip_suffix(']')?.parse::<Ipv6Addr>().is_ok(),
            None => is_plain(host, ".-_"),
        };
        Some(is_host && port.parse::<u16>().is_ok() && is_plain(rest, ".-_:/[]"))
    };
    let expected = match name.unwrap_or(&lowercase) {
        "endpoint" | "endpoint_url" | "endpoint_url_s3" if is_endpoint() != Some(true) => {
            "http://HOST[:PORT] or https://HOST[:PORT], without credentials"
        }
        "region" | "default_region" if !is_plain(value, ".-_") => "the name of a region",
        _ => return Ok(()),
    };
    Err(OpenError::InvalidAddress {
        key: key.to_owned(),
        expected,
    })
}

fn build(url: &str, options: &[(&str, &str)]) -> Result<Box<dyn ObjectStore>, Box<dyn Error>> {
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
    if rest.contains(['@', '?']) {
        return Err("the URL must not hold credentials or a query: use the options".into());
    }
    // Retry only briefly here, because the callers repeat a failed operation until it succeeds.
    let retry = RetryConfig {
        max_retries: 2,
        retry_timeout: TIMEOUT,
        ..RetryConfig::default()
    };
    macro_rules! cloud {
        ($builder:expr, $key:ident, $prefix:literal) => {{
            let mut builder = $builder.with_http_connector(Http::new()).with_retry(retry);
            let client_key = |name: &str| match name.parse() {
                Ok($key::Client(key)) => Some(key),
                _ => None,
            };
            if !sets_allow_http(options, $prefix, client_key)? {
                builder = builder.with_config($key::Client(ClientConfigKey::AllowHttp), "true");
            }
            for (key, value) in options {
                builder = builder.with_config(key.parse()?, *value);
            }
            Box::new(PrefixStore::new(builder.build()?, Path::parse(path)?))
        }};
    }
    Ok(match (scheme, bucket.is_empty()) {
        ("s3", false) => cloud!(
            AmazonS3Builder::from_env().with_bucket_name(bucket),
            AmazonS3ConfigKey,
            "AWS_"
        ),
        ("gs", false) => cloud!(
            GoogleCloudStorageBuilder::from_env().with_bucket_name(bucket),
            GoogleConfigKey,
            "GOOGLE_"
        ),
        ("az", false) => cloud!(
            MicrosoftAzureBuilder::from_env().with_container_name(bucket),
            AzureConfigKey,
            "AZURE_"
        ),
        ("file", true) if !path.is_empty() => {
            let files = LocalFileSystem::new().with_fsync(true);
            Box::new(PrefixStore::new(files, Path::parse(path)?))
        }
        _ => return Err("the URL must be s3://BUCKET/PATH, gs://…, az://… or file:///PATH".into()),
    })
}

/// Returns whether an option, or an environment variable with this prefix, sets `allow_http`. Fails
/// on any other option of `object_store`'s HTTP client, because [`Http`] replaces that client.
fn sets_allow_http(
    options: &[(&str, &str)],
    prefix: &str,
    client_key: fn(&str) -> Option<ClientConfigKey>,
) -> Result<bool, Box<dyn Error>> {
    let variables = std::env::vars_os()
        .filter_map(|(name, _)| name.into_string().ok())
        .filter(|name| name.starts_with(prefix));
    let mut is_set = false;
    for name in options
        .iter()
        .map(|(name, _)| (*name).to_owned())
        .chain(variables)
    {
        match client_key(&name.to_ascii_lowercase()) {
            Some(ClientConfigKey::AllowHttp) => is_set = true,
            Some(_) => return Err(format!("the HTTP client option {name} is not supported").into()),
            None => {}
        }
    }
    Ok(is_set)
}

/// Returns the message of an error and of its innermost cause, in one line.
fn describe(error: &dyn Error, secrets: &[String]) -> String {
    let mut text = error.to_string();
    let cause = std::iter::successors(error.source(), |cause| (*cause).source()).last();
    if let Some(cause) = cause
        .map(ToString::to_string)
        .filter(|cause| !text.contains(cause))
    {
        text = format!("{text}: {cause}");
    }
    let text = secrets
        .iter()
        .fold(text, |text, secret| text.replace(secret, "[hidden]"));
    text.replace('\n', " ").chars().take(1_000).collect()
}

impl Objects {
    async fn run<T>(
        &self,
        name: &str,
        limit: Duration,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, BucketError> {
        let result = tokio::time::timeout(limit, request).await;
        let result = result.map_err(|_| BucketError::unavailable(name, "timed out"))?;
        result.map_err(|error| match error {
            object_store::Error::NotFound { .. } => BucketError::Missing(name.to_owned()),
            object_store::Error::AlreadyExists { .. }
            | object_store::Error::Precondition { .. } => BucketError::Exists(name.to_owned()),
            error => BucketError::unavailable(name, describe(&error, &self.secrets)),
        })
    }
}

/// Creates a directory and its parents durably. `object_store` syncs only the directories that it
/// creates itself.
fn create_durably(directory: &std::path::Path) -> io::Result<()> {
    let missing = directory
        .ancestors()
        .take_while(|path| !path.exists())
        .count();
    fs::create_dir_all(directory)?;
    let mut changed = directory.ancestors().skip(1).take(missing);
    changed.try_for_each(|parent| fs::File::open(parent)?.sync_all())
}

/// Creates a directory, and removes all permissions for users other than its owner and group.
fn close_to_others(directory: &str) -> io::Result<()> {
    const OTHERS: u32 = 0o007;
    static WARNING: Once = Once::new();
    create_durably(directory.as_ref())?;
    let mode = fs::metadata(directory)?.permissions().mode();
    if mode & OTHERS != 0
        && let Err(error) =
            fs::set_permissions(directory, fs::Permissions::from_mode(mode & !OTHERS))
    {
        WARNING.call_once(
            || tracing::warn!(directory, %error, "other users can read the restore points"),
        );
    }
    Ok(())
}

fn timeout_for(bytes: u64) -> Duration {
    TIMEOUT + Duration::from_secs(bytes / SLOWEST_BYTES_PER_SECOND)
}

#[async_trait::async_trait]
impl Store for Objects {
    async fn put(
        &self,
        name: &str,
        parts: Vec<Bytes>,
        must_be_new: bool,
    ) -> Result<(), BucketError> {
        let path = Path::from(name);
        let payload = PutPayload::from_iter(parts);
        let limit = timeout_for(payload.content_length() as u64);
        let mode = if must_be_new {
            PutMode::Create
        } else {
            PutMode::Overwrite
        };
        let put = async {
            // Restrict access to the directory, because a restore point holds the SCRAM keys and
            // the passwords of mirrors.
            if let Some(directory) = self.directory.as_ref().filter(|_| name.starts_with(POINTS)) {
                let points = format!("{directory}/{POINTS}");
                let closed = tokio::task::spawn_blocking(move || close_to_others(&points)).await?;
                closed.map_err(|error| object_store::Error::Generic {
                    store: "LocalFileSystem",
                    source: error.into(),
                })?;
            }
            let stored = self.store.put_opts(&path, payload, mode.into()).await?;
            // The version "null" is that of an object without versions.
            if stored.version.is_some_and(|version| version != "null") {
                self.may_keep_versions.store(true, Relaxed);
            }
            Ok(())
        };
        match self.run(name, limit, put).await {
            Err(BucketError::Missing(_)) => Err(BucketError::unavailable(name, "no such bucket")),
            result => result,
        }
    }

    async fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, BucketError> {
        let limit = range
            .as_ref()
            .map_or(BULK_TIMEOUT, |range| timeout_for(range.end - range.start));
        let options = GetOptions {
            range: range.map(Into::into),
            ..GetOptions::default()
        };
        let get = async {
            let found = self.store.get_opts(&Path::from(name), options).await?;
            match found.range.end.saturating_sub(found.range.start) {
                ..=DOWNLOAD_BYTES_MAX => found.bytes().await.map(Some),
                _ => Ok(None),
            }
        };
        let bytes = self.run(name, limit, get).await?;
        bytes.ok_or_else(|| BucketError::corrupt(name, "it is too large"))
    }

    async fn list(&self, directory: &str) -> Result<ObjectSizes, BucketError> {
        let names = self.store.list(Some(&Path::from(directory)));
        let names = names
            .map_ok(|object| (object.location.to_string(), object.size))
            .try_collect();
        self.run(directory, BULK_TIMEOUT, names).await
    }

    async fn list_directories(&self, directory: &str) -> Result<Vec<String>, BucketError> {
        let path = Path::from(directory);
        let listed = self.run(
            directory,
            BULK_TIMEOUT,
            self.store.list_with_delimiter(Some(&path)),
        );
        Ok(listed
            .await?
            .common_prefixes
            .iter()
            .map(Path::to_string)
            .collect())
    }

    async fn delete(&self, names: &[String]) -> Result<(), BucketError> {
        let paths = Vec::from_iter(names.iter().map(|name| Ok(Path::from(name.as_str()))));
        let mut results = self.store.delete_stream(stream::iter(paths).boxed());
        let all = async {
            while let Some(result) = results.next().await {
                if !matches!(result, Err(object_store::Error::NotFound { .. })) {
                    result?;
                }
            }
            Ok(())
        };
        self.run(names.first().map_or("", String::as_str), BULK_TIMEOUT, all)
            .await
    }

    fn may_keep_versions(&self) -> bool {
        self.may_keep_versions.load(Relaxed)
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        runtime().spawn(task);
    }
}

impl fmt::Debug for Objects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Objects")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn allow_http_false_forbids_an_endpoint_without_tls() {
        let options = "endpoint=http://127.0.0.1:1,skip_signature=true,allow_http=false";
        let result = open("s3://bucket", options).unwrap().get("a", None).await;
        assert!(result.unwrap_err().to_string().contains("allow_http"));
    }

    #[test]
    fn invalid_settings_are_refused_without_showing_a_secret() {
        for (url, options) in [
            ("s3://user:very-secret@bucket", ""),
            ("s3://bucket?key=very-secret", ""),
            ("ftp://bucket", ""),
            ("file://relative/path", ""),
            ("s3://bucket", "very-secret"),
            ("s3://bucket", "endpoint=http://user:very-secret@host"),
            ("s3://bucket", "secret_acess_key=very-secret"),
            ("s3://bucket", "proxy_url=http://user:very-secret@host"),
            ("gs://bucket", "google_allow_invalid_certificates=true"),
        ] {
            let error = open(url, options).unwrap_err().to_string();
            assert!(!error.contains("very-secret"), "{error}");
        }
        let options = "endpoint=http://127.0.0.1:1, access_key_id=a,secret_access_key=b=";
        assert!(open("s3://bucket/a/b", options).is_ok() && open("file:///a", "").is_ok());
    }
}
