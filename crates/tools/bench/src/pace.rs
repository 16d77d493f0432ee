//! Decides when a client sends its next record: immediately, or on a fixed schedule.

use std::{num::NonZeroU64, time::Duration};

use crate::{
    alarm::Alarm,
    run::{Run, nanos},
};

/// Maximum sleep between checks of whether the run was stopped.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(100);
const SECOND_NS: u128 = 1_000_000_000;

pub(crate) enum Pace {
    /// Closed loop: send the next record as soon as the client is ready.
    Unthrottled,
    /// Open loop: send on a fixed schedule, regardless of how fast the cluster responds.
    Fixed(Schedule, Alarm),
}

impl Pace {
    /// Waits until this client's record `number` is due and returns its scheduled time, or `None`
    /// if the run has ended.
    pub(crate) async fn next(&self, run: &Run, number: u64) -> Option<u64> {
        let Pace::Fixed(schedule, alarm) = self else {
            let now_ns = run.now_ns();
            return (now_ns < run.end_ns()).then_some(now_ns);
        };
        let due_ns = schedule.due_ns(number);
        loop {
            let now_ns = run.now_ns();
            if now_ns.max(due_ns) >= run.end_ns() {
                return None;
            }
            if due_ns <= now_ns {
                return Some(due_ns);
            }
            let check_ns = now_ns + nanos(STOP_CHECK_INTERVAL);
            alarm.wait_until(run.instant(due_ns.min(check_ns))).await;
        }
    }

    /// Returns the first record number of a client that sends `records` records per request. Each
    /// client starts at a different number, so that the clients do not all send at the same time.
    pub(crate) fn first_number(&self, records: u64) -> u64 {
        self.schedule().map_or(0, |schedule| {
            records * u64::from(schedule.client) / u64::from(schedule.clients)
        })
    }

    pub(crate) fn schedule(&self) -> Option<Schedule> {
        match self {
            Pace::Unthrottled => None,
            Pace::Fixed(schedule, _) => Some(*schedule),
        }
    }
}

/// One client's send schedule, interleaved with those of the other clients to give an even total
/// rate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Schedule {
    pub(crate) rate: NonZeroU64,
    pub(crate) clients: u32,
    pub(crate) client: u32,
}

impl Schedule {
    pub(crate) fn due_ns(self, number: u64) -> u64 {
        let slot = u128::from(number) * u128::from(self.clients) + u128::from(self.client);
        u64::try_from(slot * SECOND_NS / u128::from(self.rate.get())).unwrap_or(u64::MAX)
    }

    /// Returns how many of this client's records are scheduled before `at_ns`.
    pub(crate) fn due_before(self, at_ns: u64) -> u64 {
        let slots = (u128::from(at_ns) * u128::from(self.rate.get())).div_ceil(SECOND_NS);
        let own = slots.saturating_sub(u128::from(self.client));
        u64::try_from(own.div_ceil(u128::from(self.clients))).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alarm::alarms;

    fn schedule(rate: u64, clients: u32, client: u32) -> Schedule {
        let rate = NonZeroU64::new(rate).unwrap();
        Schedule {
            rate,
            clients,
            client,
        }
    }

    #[test]
    fn records_of_all_clients_are_evenly_spread() {
        let mut due: Vec<u64> = (0..3)
            .flat_map(|client| (0..4).map(move |n| schedule(1000, 3, client).due_ns(n)))
            .collect();
        due.sort_unstable();
        let expected: Vec<u64> = (0..12).map(|n| n * 1_000_000).collect();
        assert_eq!(due, expected);
    }

    #[test]
    fn due_before_counts_the_scheduled_records() {
        for (rate, client) in [(1, 0), (7, 2), (1000, 1), (3_000_000, 2)] {
            let schedule = schedule(rate, 3, client);
            for at_ns in [0, 1, 333_333_333, 1_000_000_000, 77_777_777_777] {
                let count = schedule.due_before(at_ns);
                assert!(schedule.due_ns(count) >= at_ns, "{rate} {client} {at_ns}");
                assert!(count == 0 || schedule.due_ns(count - 1) < at_ns);
            }
        }
    }

    #[test]
    fn due_times_do_not_drift() {
        // Three records per second for a year must not accumulate rounding errors.
        let year_s = 365 * 86_400;
        assert_eq!(schedule(3, 1, 0).due_ns(3 * year_s), year_s * 1_000_000_000);
    }

    #[tokio::test]
    async fn an_overdue_record_keeps_its_scheduled_time() {
        let run = Run::new(Duration::ZERO, Duration::from_secs(60), u64::MAX);
        let alarm = alarms(1).unwrap().remove(0);
        let pace = Pace::Fixed(schedule(1000, 1, 0), alarm);
        assert_eq!(pace.next(&run, 20).await, Some(20_000_000));
        // Record 3 is overdue by now, but keeps its original scheduled time.
        assert_eq!(pace.next(&run, 3).await, Some(3_000_000));
        assert!(run.now_ns() >= 20_000_000);
        run.stop();
        assert_eq!(pace.next(&run, 21).await, None);
    }
}
