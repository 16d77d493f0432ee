//! A store in memory that fails on demand, for tests and the simulator.

use std::{collections::BTreeMap, fmt, ops::Range, sync::Arc};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use uuid::Uuid;

use crate::store::{BucketError, ObjectSizes, Store};

/// How the store treats requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Fault {
    #[default]
    None,
    Down,
    /// Writes take effect, but report an error.
    LosesReplies,
    /// Writes report success, but have no effect.
    DropsWrites,
    IgnoresConditions,
}

#[derive(Default)]
pub struct Contents {
    pub objects: BTreeMap<String, Bytes>,
    pub fault: Fault,
    last_id: u128,
}

type Spawn = dyn Fn(BoxFuture<'static, ()>) + Send + Sync;

/// An in-memory object store. Its ids are sequential, so tests are deterministic. Clones share the
/// contents.
#[derive(Clone)]
pub struct MemoryStore {
    pub contents: Arc<Mutex<Contents>>,
    spawn: Arc<Spawn>,
}

impl MemoryStore {
    pub fn new(spawn: impl Fn(BoxFuture<'static, ()>) + Send + Sync + 'static) -> MemoryStore {
        MemoryStore {
            contents: Arc::default(),
            spawn: Arc::new(spawn),
        }
    }

    fn with<T>(
        &self,
        name: &str,
        action: impl FnOnce(&mut Contents) -> Result<T, BucketError>,
    ) -> Result<T, BucketError> {
        let mut contents = self.contents.lock();
        match contents.fault {
            Fault::Down => Err(BucketError::unavailable(name, "the store is down")),
            _ => action(&mut contents),
        }
    }
}

#[async_trait::async_trait]
impl Store for MemoryStore {
    async fn put(
        &self,
        name: &str,
        parts: Vec<Bytes>,
        must_be_new: bool,
    ) -> Result<(), BucketError> {
        self.with(name, |Contents { objects, fault, .. }| {
            if must_be_new && *fault != Fault::IgnoresConditions && objects.contains_key(name) {
                return Err(BucketError::Exists(name.to_owned()));
            }
            if *fault != Fault::DropsWrites {
                objects.insert(name.to_owned(), parts.concat().into());
            }
            match fault {
                Fault::LosesReplies => Err(BucketError::unavailable(name, "the reply was lost")),
                _ => Ok(()),
            }
        })
    }

    async fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, BucketError> {
        self.with(name, |contents| {
            let object = contents.objects.get(name);
            let object = object.ok_or_else(|| BucketError::Missing(name.to_owned()))?;
            let clamp = |at| usize::try_from(at).unwrap_or(usize::MAX).min(object.len());
            let range = range.unwrap_or(0..u64::MAX);
            Ok(object.slice(clamp(range.start)..clamp(range.end)))
        })
    }

    async fn list(&self, directory: &str) -> Result<ObjectSizes, BucketError> {
        self.with(directory, |contents| {
            let later = contents.objects.range(directory.to_owned()..);
            Ok(later
                .take_while(|(name, _)| name.starts_with(directory))
                .map(|(name, bytes)| (name.clone(), bytes.len() as u64))
                .collect())
        })
    }

    async fn list_directories(&self, directory: &str) -> Result<Vec<String>, BucketError> {
        let depth = directory.split('/').count() + 1;
        let directory_of = |name: &String| Vec::from_iter(name.split('/').take(depth)).join("/");
        let mut names = Vec::from_iter(self.list(directory).await?.keys().map(directory_of));
        names.dedup();
        Ok(names)
    }

    async fn delete(&self, names: &[String]) -> Result<(), BucketError> {
        self.with("objects", |contents| {
            names
                .iter()
                .for_each(|name| drop(contents.objects.remove(name)));
            Ok(())
        })
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        (self.spawn)(task);
    }

    fn new_id(&self) -> Uuid {
        let mut contents = self.contents.lock();
        contents.last_id += 1;
        Uuid::from_u128(contents.last_id)
    }
}

impl fmt::Debug for MemoryStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MemoryStore")
    }
}
