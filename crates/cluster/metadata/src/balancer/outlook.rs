//! Tells an operator what will become of the replicas of a broker that is down.

use std::time::Duration;

use super::{Balancer, view::View};
use crate::{BrokerRecord, PartitionRecord};

impl Balancer {
    /// Describes when and whether the replicas of a broker that is down will be rebuilt. Returns
    /// `None` unless the broker has replicas and is waiting to be declared lost.
    pub(super) fn outlook(&self, view: &View<'_>, broker: &BrokerRecord) -> Option<String> {
        let image = view.image;
        let id = broker.broker_id;
        if !broker.may_be_lost() || broker.is_leaving() {
            return None;
        }
        let staying = image.brokers.values().filter(|other| !other.is_leaving());
        let others = staying.count().saturating_sub(1);
        let has_target = |record: &PartitionRecord| record.final_replication_factor() <= others;
        let held = Vec::from_iter(image.partitions_of(id).map(|(_, record)| record));
        let rebuilt = held
            .iter()
            .filter(|record| record.leader().is_some() && has_target(record));
        let rebuilt = rebuilt.count();
        let held = held.len();
        let settings = image.balancer_settings();
        let when = if !settings.is_enabled {
            "no sooner than `ottla cluster balance resume`".to_owned()
        } else if self.is_outage {
            "no sooner than most brokers are back".to_owned()
        } else {
            within(
                self.after(id, settings.repair_delay)
                    .saturating_sub(view.now),
            )
        };
        let rest = "no leader to copy from, or no other broker to go to";
        let repair = format!("will be rebuilt on other brokers, starting {when}");
        let now = format!("`ottla broker decommission {id}` does it now, and removes the broker");
        let outlook = match (rebuilt, held) {
            (_, 0) => return None,
            (0, _) => format!("its replicas cannot be rebuilt: they have {rest}"),
            _ if rebuilt == held => format!("its replicas ({held}) {repair}; {now}"),
            _ => format!("{rebuilt} of its {held} replicas {repair}; the others have {rest}"),
        };
        Some(format!("broker {id} is down: {outlook}"))
    }
}

/// Formats a remaining time as "within N min". It is rounded up, so that the text stays true while
/// a cached status is served.
pub(super) fn within(time: Duration) -> String {
    format!("within {} min", time.as_secs().div_ceil(60).max(1))
}
