//! Recognizes a request that was delayed on a connection which its client has abandoned (guarantees
//! `transaction-fencing`, `committed-offsets-survive`).
//!
//! Offset commits and the requests of transaction version 1 have no sequence number. But a client
//! sends each kind of them on one connection, and gives that up before it opens the next. So a request
//! is stale if its sender has already sent the same kind on a newer connection.
//!
//! # Invariants
//! * A stale request has no effect, and closes its connection. If the client does still use that
//!   connection, it retries on a new one, where the request is not stale.
//! * Only a tenant's own requests make its requests stale (guarantee `tenant-fairness`).

use std::{
    collections::HashMap,
    hash::{BuildHasher as _, RandomState},
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

use ottla_coordinator_runtime::transactions::Producer;
use ottla_ledger::{Ledger, Tenant, Usage};

/// Maximum number of remembered senders, which take about 6 MiB. The requests of further senders are
/// served unchecked.
const SENDERS_MAX: usize = 65_536;
/// How long a sender's move to a connection is remembered. By then its older connections are closed,
/// because the default of `connections.max.idle.ms` is half as long.
const RETENTION: Duration = Duration::from_secs(1_200);
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// A client in one of its roles. Clients use separate connections for these roles, even to one broker.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) enum Sender<'a> {
    /// Sends Produce.
    TransactionalRecords(Producer),
    /// Sends TxnOffsetCommit.
    TransactionalOffsets(Producer),
    /// Sends AddPartitionsToTxn, AddOffsetsToTxn and EndTxn.
    TransactionControl(Producer),
    /// Sends OffsetCommit.
    Member {
        group_id: &'a str,
        member_id: &'a str,
    },
}

/// A connection's place in the order in which connections were accepted.
#[derive(Debug)]
pub(crate) struct ConnectionOrder {
    pub(crate) number: u64,
    pub(crate) is_abandoned: AtomicBool,
}

impl ConnectionOrder {
    pub(crate) fn next() -> ConnectionOrder {
        static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);
        ConnectionOrder {
            number: NEXT_NUMBER.fetch_add(1, Relaxed),
            is_abandoned: AtomicBool::new(false),
        }
    }
}

/// The newest connection of each sender.
pub(crate) struct Senders {
    /// Has a random key, so that no client can make its hash collide with another's.
    hasher: RandomState,
    table: Mutex<Table>,
}

struct Table {
    /// By the hash of tenant and sender.
    newest: HashMap<u64, Newest>,
    ledger: Ledger,
    swept_at: Option<Instant>,
}

struct Newest {
    connection: u64,
    since: Instant,
    tenant: Tenant,
}

impl Senders {
    pub(crate) fn new() -> Senders {
        Senders {
            hasher: RandomState::new(),
            table: Mutex::new(Table {
                newest: HashMap::new(),
                ledger: Ledger::new("ordered_senders", SENDERS_MAX),
                swept_at: None,
            }),
        }
    }

    pub(crate) fn usage(&self) -> Usage {
        self.table.lock().ledger.usage()
    }

    /// Notes a request on `connection`. Returns false if its sender has used a newer one.
    pub(crate) fn admit(
        &self,
        tenant: &Tenant,
        sender: Sender<'_>,
        connection: u64,
        now: Instant,
    ) -> bool {
        let key = self.hasher.hash_one((tenant.as_str(), sender));
        let mut table = self.table.lock();
        if let Some(newest) = table.newest.get_mut(&key) {
            if connection > newest.connection {
                (newest.connection, newest.since) = (connection, now);
            }
            return connection == newest.connection;
        }
        table.sweep(now);
        if table.ledger.check(tenant, 1).is_ok() {
            table.ledger.charge(tenant, 1);
            let newest = Newest {
                connection,
                since: now,
                tenant: tenant.clone(),
            };
            table.newest.insert(key, newest);
        }
        true
    }
}

impl Table {
    fn sweep(&mut self, now: Instant) {
        if self.swept_at.is_some_and(|at| now < at + SWEEP_INTERVAL) {
            return;
        }
        self.swept_at = Some(now);
        let is_expired = |_: &u64, newest: &mut Newest| now >= newest.since + RETENTION;
        for (_, expired) in self.newest.extract_if(is_expired) {
            self.ledger.release(&expired.tenant, 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(member_id: &str) -> Sender<'_> {
        Sender::Member {
            group_id: "g",
            member_id,
        }
    }

    #[test]
    fn only_the_same_tenant_and_sender_on_a_newer_connection_make_a_request_stale() {
        let senders = Senders::new();
        let admit = |tenant, sender, connection| {
            senders.admit(&Tenant::named(tenant), sender, connection, Instant::now())
        };
        let producer = |epoch| Producer::new(7, epoch).unwrap();
        let control = Sender::TransactionControl(producer(0));
        assert!(admit("a", control, 1) && admit("a", control, 2) && admit("a", control, 2));
        assert!(!admit("a", control, 1));
        assert!(admit("b", control, 1));
        assert!(admit("a", Sender::TransactionControl(producer(1)), 1));
        assert!(admit("a", Sender::TransactionalRecords(producer(0)), 1));
        assert!(admit("a", Sender::TransactionalOffsets(producer(0)), 1));
    }

    #[test]
    fn a_tenant_with_too_many_senders_is_served_and_leaves_room_until_they_expire() {
        let senders = Senders::new();
        let [greedy, modest] = ["greedy", "modest"].map(Tenant::named);
        let now = Instant::now();
        for number in 0..SENDERS_MAX {
            assert!(senders.admit(&greedy, member(&number.to_string()), 2, now));
        }
        assert_eq!(senders.usage().used, SENDERS_MAX / 4 * 3);
        assert!(senders.admit(&modest, member("m"), 1, now));
        assert!(senders.admit(&modest, member("m"), 2, now + RETENTION / 2));
        assert!(senders.admit(&greedy, member("late"), 2, now + RETENTION));
        assert_eq!(senders.usage().used, 2);
        assert!(!senders.admit(&modest, member("m"), 1, now + RETENTION));
    }
}
