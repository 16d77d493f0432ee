//! Rebuilds a TLS configuration when its key store or trust store changes on disk, or
//! when its settings change.
//!
//! Changed files are detected by content, which also covers the symlink swaps of Kubernetes secrets.

use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
    time::Duration,
};

use arc_swap::ArcSwap;
use tokio::{sync::Mutex, time::Instant};

use super::stores::{CHAIN_SOURCES, KEY_SOURCES, TRUST_SOURCES, read_bytes};
use crate::{error::SettingError, properties::Properties};

/// Minimum time between two checks of the store files.
pub(crate) const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time that a connection waits for a reload before it uses the previous stores.
const RELOAD_WAIT: Duration = Duration::from_millis(100);

type Build<T> = Box<dyn Fn(&Properties) -> Result<T, SettingError> + Send + Sync>;

/// A value built from store files. If a rebuild fails, the previous value stays in use.
pub(crate) struct Reloading<T> {
    build: Build<T>,
    current: ArcSwap<T>,
    last_check: Arc<Mutex<Check>>,
}

struct Check {
    properties: Properties,
    time: Instant,
    fingerprint: u64,
}

impl<T: Send + Sync + 'static> Reloading<T> {
    pub(crate) fn new(properties: &Properties, build: Build<T>) -> Result<Arc<Self>, SettingError> {
        let check = Check {
            properties: properties.clone(),
            time: Instant::now(),
            fingerprint: fingerprint(properties),
        };
        Ok(Arc::new(Reloading {
            current: ArcSwap::from_pointee(build(properties)?),
            build,
            last_check: Arc::new(Mutex::new(check)),
        }))
    }

    pub(crate) fn current(&self) -> Arc<T> {
        self.current.load_full()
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
        let fingerprint = fingerprint(&check.properties);
        if std::mem::replace(&mut check.fingerprint, fingerprint) == fingerprint {
            return;
        }
        let listener = check.properties.listener();
        match (self.build)(&check.properties) {
            Ok(value) => {
                self.current.store(Arc::new(value));
                tracing::info!(listener, "reloaded tls stores");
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

fn fingerprint(properties: &Properties) -> u64 {
    let mut hasher = DefaultHasher::new();
    for setting in properties.iter().filter(|(key, _)| key.contains("ssl.")) {
        setting.hash(&mut hasher);
    }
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
