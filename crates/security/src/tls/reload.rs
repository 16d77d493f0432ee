//! Rebuilds a TLS configuration when its key store or trust store changes on disk.
//!
//! Changes are detected by content, which also covers the symlink swaps of Kubernetes secrets.

use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
    time::Duration,
};

use arc_swap::ArcSwap;
use tokio::{sync::Mutex, time::Instant};

use super::stores::{CHAIN_SOURCES, KEY_SOURCES, TRUST_SOURCES};
use crate::{error::SettingError, properties::Properties};

/// Minimum time between two checks of the store files.
pub(crate) const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time that a connection waits for a reload before it uses the previous stores.
const RELOAD_WAIT: Duration = Duration::from_millis(100);

type Build<T> = Box<dyn Fn(&Properties) -> Result<T, SettingError> + Send + Sync>;

/// A value built from store files. If a rebuild fails, the previous value stays in use.
pub(crate) struct Reloading<T> {
    properties: Properties,
    build: Build<T>,
    current: ArcSwap<T>,
    last_check: Arc<Mutex<Check>>,
}

struct Check {
    time: Instant,
    fingerprint: u64,
}

impl<T: Send + Sync + 'static> Reloading<T> {
    pub(crate) fn new(properties: &Properties, build: Build<T>) -> Result<Arc<Self>, SettingError> {
        let check = Check {
            time: Instant::now(),
            fingerprint: fingerprint(properties),
        };
        Ok(Arc::new(Reloading {
            current: ArcSwap::from_pointee(build(properties)?),
            properties: properties.clone(),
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

    fn reload(&self, check: &mut Check) {
        check.time = Instant::now();
        let fingerprint = fingerprint(&self.properties);
        if std::mem::replace(&mut check.fingerprint, fingerprint) == fingerprint {
            return;
        }
        let listener = self.properties.listener();
        match (self.build)(&self.properties) {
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
    for sources in [KEY_SOURCES, CHAIN_SOURCES, TRUST_SOURCES] {
        if let Some((_, path)) = properties
            .first(sources)
            .filter(|(key, _)| key.ends_with(".location"))
        {
            std::fs::read(path).ok().hash(&mut hasher);
        }
    }
    hasher.finish()
}
