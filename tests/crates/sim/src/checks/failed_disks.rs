//! Checks that a broker stops using a disk that has failed (guarantee `disk-failure-isolation`).

use super::Checker;

impl Checker<'_> {
    /// Checks that a broker never writes to a disk after it has failed (guarantee
    /// `disk-failure-isolation`).
    ///
    /// In runs with consumer groups, only writes after the broker has detected the failure count,
    /// because a coordinator checkpoint may hit the failure first and does not report it.
    pub(super) fn check_failed_disk(&mut self, node: usize) {
        let at = &self.nodes[node];
        let Some(broker) = &at.broker else { return };
        let is_written = at.disks.iter().any(|disk| {
            let calls = disk.files.calls_after_failure();
            if calls == 0 {
                return false;
            }
            let is_known = disk.is_offline(broker);
            let allowed = disk.calls_before_detection.get();
            if is_known && allowed.is_none() {
                disk.calls_before_detection.set(Some(calls));
            }
            allowed.map_or(self.params.groups.is_none(), |allowed| {
                is_known && calls > allowed
            })
        });
        if is_written {
            let message = format!("broker {} writes to a disk that has failed", at.id);
            self.violated("disk-failure-isolation", message);
        }
    }
}
