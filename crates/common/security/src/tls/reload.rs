//! Rebuilds a TLS configuration when its key store or trust store changes on disk (guarantee
//! `access-control`), or when its settings change.
//!
//! Changed files are detected by content, which also covers the symlink swaps of Kubernetes
//! secrets.

use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    io,
    sync::Arc,
    time::Duration,
};

use arc_swap::ArcSwapOption;
use tokio::{sync::Mutex, time::Instant};

use super::{
    stores::{CHAIN_SOURCES, KEY_SOURCES, TRUST_SOURCES, read_bytes},
    trial::Trial,
};
use crate::{error::SettingError, properties::Properties, protocol::SecurityProtocol};

/// Minimum time between two checks of the store files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time that a connection waits for a reload before it uses the previous stores.
const RELOAD_WAIT: Duration = Duration::from_millis(100);

type Build<T> = Box<dyn Fn(&Properties) -> Result<T, SettingError> + Send + Sync>;

/// A TLS configuration that is rebuilt when its store files or its settings change. If changed
/// files do not load, the previous configuration stays in use. If changed settings do not load, new
/// connections fail, because the change may have been meant to revoke the previous stores.
pub(crate) struct Reloading<T> {
    build: Build<T>,
    current: ArcSwapOption<T>,
    /// Why the current store files were rejected. They are retried even if unchanged, because a
    /// certificate can become valid later.
    rejection: ArcSwapOption<SettingError>,
    last_check: Arc<Mutex<Check>>,
}

struct Check {
    properties: Properties,
    time: Instant,
    fingerprint: u64,
    /// The [`settings_hash`] of the last value that was built.
    built_from: u64,
    /// The test handshake that new stores must pass. Set only for connections between nodes.
    trial: Option<Trial>,
}

impl<T: Send + Sync + 'static> Reloading<T> {
    pub(crate) fn new(properties: &Properties, build: Build<T>) -> Result<Arc<Self>, SettingError> {
        let check = Check {
            properties: properties.clone(),
            time: Instant::now(),
            fingerprint: fingerprint(properties),
            built_from: settings_hash(properties),
            trial: None,
        };
        Ok(Arc::new(Reloading {
            current: ArcSwapOption::new(Some(Arc::new(build(properties)?))),
            build,
            rejection: ArcSwapOption::empty(),
            last_check: Arc::new(Mutex::new(check)),
        }))
    }

    pub(crate) fn current(&self) -> io::Result<Arc<T>> {
        self.current.load_full().ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                "this node's dynamic TLS stores do not load",
            )
        })
    }

    /// Requires changed store files to pass a test handshake ([`Trial`]) before they are used.
    /// Reads the current store files.
    pub(crate) async fn try_stores_first(&self, protocol: SecurityProtocol, host: &str) {
        let mut check = self.last_check.lock().await;
        check.trial = Some(Trial::new(&check.properties, protocol, host));
    }

    pub(crate) fn rejection(&self) -> Option<Arc<SettingError>> {
        self.rejection.load_full()
    }

    /// Checks the store files for changes every second, until the future is dropped.
    pub(crate) async fn follow_files(self: &Arc<Self>) {
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            self.refresh().await;
        }
    }

    /// Checks the files on a blocking thread, unless a check is recent or still running.
    pub(crate) async fn refresh(self: &Arc<Self>) {
        if let Ok(mut check) = Arc::clone(&self.last_check).try_lock_owned()
            && check.time.elapsed() >= RELOAD_INTERVAL
        {
            let this = Arc::clone(self);
            let reload = tokio::task::spawn_blocking(move || this.reload(&mut check));
            let _ = tokio::time::timeout(RELOAD_WAIT, reload).await;
        }
    }

    /// Replaces the settings, and waits for the rebuild if they affect it.
    pub(crate) async fn reconfigure(self: &Arc<Self>, properties: &Properties) {
        let mut check = Arc::clone(&self.last_check).lock_owned().await;
        check.properties = check.properties.with_values_of(properties);
        let this = Arc::clone(self);
        let _ = tokio::task::spawn_blocking(move || this.reload(&mut check)).await;
    }

    fn reload(&self, check: &mut Check) {
        check.time = Instant::now();
        let before = fingerprint(&check.properties);
        let has_changed = std::mem::replace(&mut check.fingerprint, before) != before;
        if !has_changed && self.rejection.load().is_none() {
            return;
        }
        let listener = check.properties.listener();
        let settings = settings_hash(&check.properties);
        let built = (self.build)(&check.properties);
        // Only changed files need the test handshake. Changed settings were already tested by the
        // request that changed them.
        let replaces_files =
            built.is_ok() && settings == check.built_from && self.current.load().is_some();
        let trial = check.trial.as_ref().filter(|_| replaces_files);
        let tried = trial.map_or(Ok(()), |trial| trial.check(&check.properties));
        let next_trial = match (&check.trial, &tried, &built) {
            (Some(trial), Ok(()), Ok(_)) => Some(trial.with_stores(&check.properties)),
            _ => None,
        };
        // Each of these steps has read the files. If they have changed in between, the test says
        // nothing about what was built, and the next check repeats both.
        if trial.is_some() && fingerprint(&check.properties) != before {
            return;
        }
        let loaded = tried.and(built);
        self.rejection
            .store(loaded.as_ref().err().cloned().map(Arc::new));
        match loaded {
            Ok(value) => {
                check.trial = next_trial;
                self.current.store(Some(Arc::new(value)));
                check.built_from = settings;
                tracing::info!(listener, "reloaded tls stores");
            }
            Err(_) if !has_changed => {}
            Err(error) if settings != check.built_from || self.current.load().is_none() => {
                self.current.store(None);
                tracing::error!(
                    listener,
                    %error,
                    "invalid dynamic tls stores; new connections fail until the file is restored \
                     or the config is deleted through another listener"
                );
            }
            Err(error) => {
                tracing::warn!(listener, %error, "invalid tls stores; keeping the previous ones")
            }
        }
    }
}

impl<T> std::fmt::Debug for Reloading<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reloading").finish_non_exhaustive()
    }
}

/// Hashes the `ssl.*` settings, except those of other listeners.
fn settings_hash(properties: &Properties) -> u64 {
    let mut hasher = DefaultHasher::new();
    let own = format!(
        "listener.name.{}.ssl.",
        properties.listener().unwrap_or_default()
    );
    for (key, value) in properties.iter() {
        if key.starts_with("ssl.") || key.starts_with(&own) {
            (key, value).hash(&mut hasher);
        }
    }
    hasher.finish()
}

fn fingerprint(properties: &Properties) -> u64 {
    let mut hasher = DefaultHasher::new();
    settings_hash(properties).hash(&mut hasher);
    for sources in [KEY_SOURCES, CHAIN_SOURCES, TRUST_SOURCES] {
        if let Some((_, path)) = properties
            .first(sources)
            .filter(|(key, _)| key.ends_with(".location"))
        {
            read_bytes(path).ok().hash(&mut hasher);
        }
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[tokio::test]
    async fn a_store_that_changes_during_its_test_is_not_used() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("store.pem");
        fs::write(&path, "first").unwrap();
        let properties = Properties::from_iter([("ssl.keystore.location", path.to_str().unwrap())]);
        let store = path.clone();
        let build = move |_: &Properties| {
            let content = fs::read_to_string(&store).unwrap();
            if content == "untested" {
                fs::write(&store, "last").unwrap();
            }
            Ok(content)
        };
        let stores = Reloading::new(&properties, Box::new(build)).unwrap();
        stores
            .try_stores_first(SecurityProtocol::Ssl, "localhost")
            .await;
        fs::write(&path, "untested").unwrap();
        for expected in ["first", "last"] {
            stores.reload(&mut *stores.last_check.lock().await);
            assert_eq!(*stores.current().unwrap(), expected);
        }
    }
}
