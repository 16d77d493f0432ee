//! The events that one broker holds in memory.

use std::{
    fmt,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use parking_lot::Mutex;

use ottla_ledger::{Ledger, Tenant, Usage};
use ottla_types::BrokerId;

use crate::{
    Event, Kind, Severity,
    event::shorten,
    pool::{Entry, Pool},
};

/// The name of the memory pool for each [`ottla_types::EventClass`], as in
/// `docs/reference/limits.md`.
const POOLS: [&str; 4] = [
    "node_event_bytes",
    "partition_event_bytes",
    "rebalance_event_bytes",
    "admin_event_bytes",
];
const TENANT_BYTES_MAX: usize = 256;
/// Tenants share this many log lines about rebalances in each window.
const LOG_LINES_MAX: usize = 200;
const LOG_WINDOW_MS: u64 = 10_000;
/// After this long without contact with the controller, events from the metadata are flagged as
/// late. They stay flagged for the same time after the contact resumes.
const CONTACT_GAP_MS: u64 = 2_000;

/// A broker's history; cheap to clone. The default value discards everything and reads no clock.
#[derive(Clone, Default)]
pub struct Events(Option<Arc<Mutex<History>>>);

struct History {
    node: BrokerId,
    /// Makes the ids of this process's own events unique.
    id_prefix: String,
    sequence: u64,
    pools: [Pool; 4],
    counts: [u64; Kind::ALL.len()],
    trimmed_ms: i64,
    /// When the broker was last in contact with the controller, in Unix milliseconds.
    contact_ms: Option<i64>,
    /// When the contact with the controller last resumed after a gap, in Unix milliseconds.
    resumed_ms: i64,
    log_window_ms: i64,
    log_lines: Ledger,
}

impl Events {
    pub fn new(node: BrokerId) -> Events {
        Events(Some(Arc::new(Mutex::new(History {
            node,
            id_prefix: format!("{node}.{:x}", now_ms()),
            sequence: 0,
            pools: POOLS.map(Pool::new),
            counts: Default::default(),
            trimmed_ms: 0,
            contact_ms: None,
            resumed_ms: 0,
            log_window_ms: 0,
            log_lines: Ledger::new("log_lines", LOG_LINES_MAX),
        }))))
    }

    /// Records an event that no client caused.
    pub fn record(&self, event: Event) {
        self.record_for(&Tenant::named(event.kind.name()), event);
    }

    /// Records an event about this broker. Its message is "broker ID" followed by `what`.
    pub fn record_own(&self, kind: Kind, severity: Severity, what: &str) {
        if let Some(id) = self.with(|history| Some(history.node.get())) {
            self.record(Event::of_node(
                kind,
                severity,
                id,
                format!("broker {id} {what}"),
            ));
        }
    }

    /// Records an event, and charges its memory to `tenant`. A group rebalance is also logged.
    pub fn record_for(&self, tenant: &Tenant, mut event: Event) {
        let Some(history) = &self.0 else { return };
        event.time_ms = now_ms();
        let mut history = history.lock();
        if event.id.is_empty() {
            event.id = format!("{}.{}", history.id_prefix, history.sequence);
        }
        history.counts[event.kind as usize] += 1;
        let event = history.insert(tenant, event);
        if event.kind == Kind::Rebalance {
            let (is_admitted, suppressed) = history.admit_log_line(tenant, event.time_ms);
            drop(history);
            if suppressed > 0 {
                tracing::warn!(suppressed, "group rebalances were not logged");
            }
            if is_admitted {
                tracing::info!(event = event.message, "group rebalance");
            }
        }
    }

    /// Notes that the broker is in contact with the active controller. Call it several times a
    /// second.
    pub fn on_contact(&self) {
        self.with(|history| {
            let now = now_ms();
            let last = history.contact_ms.replace(now);
            if last.is_some_and(|last| now.abs_diff(last) > CONTACT_GAP_MS) {
                history.resumed_ms = now;
            }
        });
    }

    /// Returns whether metadata that arrives now may have been committed a while ago.
    pub(crate) fn is_catching_up(&self) -> bool {
        self.with(|history| {
            let age = |time_ms| now_ms().abs_diff(time_ms);
            history.contact_ms.map(age) > Some(CONTACT_GAP_MS)
                || age(history.resumed_ms) < CONTACT_GAP_MS
        })
    }

    /// Returns all events, oldest first.
    pub fn all(&self) -> Vec<Arc<Event>> {
        let entries = self.after(0).into_iter();
        entries.map(|(_, _, event)| event).collect()
    }

    /// Returns the time of the newest event that was evicted, or zero.
    pub fn trimmed_ms(&self) -> i64 {
        self.with(|history| history.trimmed_ms)
    }

    /// Returns how many events of each of [`Kind::ALL`] this process has recorded.
    pub fn counts(&self) -> [u64; Kind::ALL.len()] {
        self.with(|history| history.counts)
    }

    pub fn usage(&self) -> Vec<Usage> {
        self.with(|history| history.pools.iter().map(Pool::usage).collect())
    }

    /// Returns the events above a sequence number, with their numbers and owners, oldest first.
    pub(crate) fn after(&self, sequence: u64) -> Vec<(u64, Tenant, Arc<Event>)> {
        let mut entries: Vec<_> = self.with(|history| {
            let entries = history.pools.iter().flat_map(|pool| pool.after(sequence));
            let copies =
                entries.map(|(owner, entry)| (entry.sequence, owner.clone(), entry.event.clone()));
            copies.collect()
        });
        entries.sort_unstable_by_key(|(sequence, ..)| *sequence);
        entries
    }

    /// Adds an event that an earlier process saved to the file.
    pub(crate) fn restore(&self, tenant: &Tenant, event: Event, trimmed_ms: i64) {
        self.with(|history| {
            history.trimmed_ms = history.trimmed_ms.max(trimmed_ms);
            history.insert(tenant, event);
        });
    }

    fn with<T: Default>(&self, act: impl FnOnce(&mut History) -> T) -> T {
        let history = self.0.as_ref();
        history.map_or_else(T::default, |history| act(&mut history.lock()))
    }
}

impl History {
    fn insert(&mut self, tenant: &Tenant, mut event: Event) -> Arc<Event> {
        let mut owner = tenant.to_string();
        let bytes = event.bound() + shorten(&mut owner, TENANT_BYTES_MAX);
        let pool = event.kind.class(Some(event.severity)) as usize;
        self.sequence += 1;
        let event = Arc::new(event);
        let entry = Entry {
            sequence: self.sequence,
            bytes,
            event: Arc::clone(&event),
        };
        let evicted_ms = self.pools[pool].push(&Tenant::named(&owner), entry);
        self.trimmed_ms = self.trimmed_ms.max(evicted_ms);
        event
    }

    /// Returns whether to log a line, and how many the window that just ended has suppressed.
    fn admit_log_line(&mut self, tenant: &Tenant, now_ms: i64) -> (bool, u64) {
        let mut suppressed = 0;
        if now_ms.abs_diff(self.log_window_ms) >= LOG_WINDOW_MS {
            suppressed = self.log_lines.usage().refusals;
            self.log_window_ms = now_ms;
            self.log_lines = Ledger::new("log_lines", LOG_LINES_MAX);
        }
        let is_admitted = self.log_lines.check(tenant, 1).is_ok();
        self.log_lines.charge(tenant, is_admitted.into());
        (is_admitted, suppressed)
    }
}

impl fmt::Debug for Events {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Events")
    }
}

#[allow(clippy::disallowed_methods, reason = "only people read these times")]
fn now_ms() -> i64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH);
    elapsed.map_or(0, |elapsed| {
        elapsed.as_millis().try_into().unwrap_or(i64::MAX)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Subject, pool::POOL_BYTES};

    #[test]
    fn one_tenants_flood_of_events_evicts_only_that_tenants_events() {
        let events = Events::new(BrokerId(1));
        let event = |kind, name: &str| Event {
            kind,
            subject: Subject::Group(name.to_owned()),
            message: name.to_owned(),
            ..Event::default()
        };
        events.record(event(Kind::Node, "failure"));
        events.record_for(&Tenant::named("alice"), event(Kind::Rebalance, "rebalance"));
        events.record_for(&Tenant::named("mallory"), event(Kind::Admin, "change"));
        assert_eq!(events.trimmed_ms(), 0);
        for length in (0..3_000).chain([100_000; 20]) {
            let flood = event(Kind::Rebalance, &"é".repeat(length));
            events.record_for(&Tenant::named("mallory"), flood);
        }
        let all = events.all();
        let oldest = Vec::from_iter(all[..3].iter().map(|event| &event.message));
        assert_eq!(oldest, ["failure", "rebalance", "change"]);
        let size = |event: &Arc<Event>| serde_json::to_vec(&**event).unwrap().len();
        assert!(all[3..].iter().map(size).sum::<usize>() <= POOL_BYTES);
        assert!(events.trimmed_ms() > 0);
    }

    #[test]
    fn metadata_events_are_flagged_as_late_during_and_after_lost_controller_contact() {
        let events = Events::new(BrokerId(1));
        assert!(!events.is_catching_up());
        events.with(|history| history.contact_ms = Some(now_ms() - 60_000));
        assert!(events.is_catching_up());
        events.on_contact();
        assert!(events.with(|history| history.resumed_ms) > 0);
    }
}
