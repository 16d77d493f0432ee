//! The store's part in a quorum recovery (guarantee `safe-quorum-recovery`).

use std::path::Path;

use rocksdb::{DB, WriteBatch};

use super::{Store, StoreError, check_complete, database_options, families};
use crate::raft::layout::{
    self, Identity, KEY_COMMITTED, KEY_GENERATIONS, KEY_IDENTITY, KEY_PURGED, KEY_SNAPSHOT,
    KEY_SUPERSEDED, KEY_VOTE, META, SNAPSHOT_CHUNK_BYTES, SnapshotHead,
};
use crate::raft::types::{LogId, Membership, SnapshotMeta, Vote};

impl Store {
    /// Opens an existing store without changing any of its files.
    pub(in crate::raft) fn open_read_only(path: &Path) -> Result<Store, StoreError> {
        check_complete(path)?;
        let db = DB::open_cf_descriptors_read_only(&database_options(), path, families(), false)?;
        let mut store = Store {
            db,
            path: path.to_owned(),
            level: super::level::read(path),
            sequence: None,
            writes: 0,
            identity: Identity::default(),
            purged: None,
            snapshot: None,
            snapshot_number: 0,
            failed: None,
        };
        let identity = store.read_meta(KEY_IDENTITY)?;
        store.identity = identity.ok_or(StoreError::Missing("its identity"))?;
        store.purged = store.read_meta(KEY_PURGED)?;
        store.snapshot = store.read_meta(KEY_SNAPSHOT)?;
        Ok(store)
    }

    /// Returns why this store must not start, if its quorum was recovered without it.
    pub(in crate::raft) fn superseded(&self) -> Result<Option<String>, StoreError> {
        self.read_meta(KEY_SUPERSEDED)
    }

    pub(in crate::raft) fn save_superseded(&mut self, reason: &str) -> Result<(), StoreError> {
        self.write_meta(KEY_SUPERSEDED, &reason)
    }

    /// Replaces identity, vote, log and snapshot in one atomic write, and closes the store. The new
    /// identity is that of `last`'s leader.
    pub(in crate::raft) fn reset(
        mut self,
        last: LogId,
        membership: Membership,
        snapshot: &[u8],
    ) -> Result<(), StoreError> {
        // Write the chunks first. After a crash here they have no header, and are dropped when the
        // store is next opened.
        let number = self.next_snapshot_number();
        let mut chunks = 0;
        for chunk in snapshot.chunks(SNAPSHOT_CHUNK_BYTES) {
            self.put_snapshot_chunk(number, chunks, chunk)?;
            chunks += 1;
        }
        let head = SnapshotHead {
            meta: SnapshotMeta {
                last_log_id: Some(last),
                last_membership: membership,
            },
            number,
            chunks,
            size_bytes: snapshot.len() as u64,
            crc32c: crc32c::crc32c(snapshot),
        };
        let me = last.leader_id.node_id;
        let identity = Identity {
            node_id: me.node_id,
            directory_id: me.directory_id,
        };
        let vote = Vote::new(last.leader_id.term, me);
        let mut batch = WriteBatch::default();
        let meta = self.family(META)?;
        batch.put_cf(meta, KEY_IDENTITY, layout::encode(&identity));
        batch.put_cf(meta, KEY_VOTE, layout::encode(&vote));
        batch.put_cf(meta, KEY_COMMITTED, layout::encode(&Some(last)));
        batch.put_cf(meta, KEY_SNAPSHOT, layout::encode(&head));
        batch.delete_cf(meta, KEY_GENERATIONS);
        batch.delete_cf(meta, KEY_SUPERSEDED);
        self.add_purge(&mut batch, last)?;
        self.write(batch)
    }
}
