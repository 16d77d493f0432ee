//! Aligns periodic work to shared tick times, so that the tasks of an idle node wake together.
//! Waking a thread costs far more CPU time than most periodic work does.

use std::{sync::LazyLock, time::Duration};

use tokio::time::Instant;

static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Returns the next multiple of `period`, counted from one instant for the whole process. It is at
/// most `period` away.
pub fn next_tick(period: Duration) -> Instant {
    let origin = *ORIGIN;
    let now = Instant::now();
    let into_period = (now - origin).as_nanos().checked_rem(period.as_nanos());
    let into_period = into_period.and_then(|nanos| u64::try_from(nanos).ok());
    now + period - Duration::from_nanos(into_period.unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_of_a_long_period_coincide_with_ticks_of_a_period_that_divides_it() {
        let period = Duration::from_millis(200);
        let before = Instant::now();
        let short = next_tick(period);
        let long = next_tick(5 * period);
        assert!(before < short && short <= Instant::now() + period);
        assert_eq!((long - short).as_nanos() % period.as_nanos(), 0);
    }
}
