//! Checks each restore point when the store receives it (guarantee `consistent-restore`).

use std::collections::{BTreeMap, BTreeSet};

use ottla_bucket::{BucketError, names};
use ottla_metadata::PointId;

use crate::{checks::Checker, state::bucket::direct};

impl Checker<'_> {
    /// Checks the object `name` if it is a restore point that the store has kept.
    pub(crate) fn check_point(&mut self, name: &str) -> Option<()> {
        let id = names::parse_point(name)?;
        self.objects.store.contents.lock().objects.get(name)?;
        if let Err(error) = self.read_point(id) {
            self.violated(
                "consistent-restore",
                format!("{name} is listed, but {error}"),
            );
        }
        Some(())
    }

    fn read_point(&mut self, id: PointId) -> Result<(), BucketError> {
        let point = direct(self.objects.direct.get_point(id))?;
        if id.is_complete {
            self.trace.reach("a restore point was complete");
            self.checks.remote.backed_up_at = self.now;
            let ends = point
                .partitions()
                .map(|(_, partition)| (partition.id, partition.end.get()));
            let checked = self
                .transactions
                .ledger
                .check_cut(&BTreeMap::from_iter(ends));
            match checked {
                Ok(true) => self
                    .trace
                    .reach("a restore point had a transaction in progress"),
                Ok(false) => {}
                Err(what) => self.violated(
                    "consistent-restore",
                    format!("{}: {what}", names::point(id)),
                ),
            }
        } else {
            self.trace.reach("a restore point was incomplete");
        }
        // A restore point whose upload completes after that of a newer one may already have
        // expired. Garbage collection has then deleted its objects, and deletes the restore point
        // in its next run.
        if self
            .checks
            .remote
            .points
            .range(id..)
            .any(|(point, _)| point.is_complete)
        {
            self.trace
                .reach("a restore point arrived after a newer one");
            return Ok(());
        }
        let (_, errors) = direct(ottla_remote::verify(&self.objects.direct, &point));
        errors.into_iter().next().map_or(Ok(()), Err)?;
        let mut needed = BTreeSet::new();
        for (part, partition) in point.partitions() {
            needed.extend(self.segments_of(partition.id, &partition.remote)?.1);
            if partition.remote.end < partition.end {
                let tails = &part.tails[partition.first_tail..];
                needed.extend(tails.iter().map(|tail| names::tail(tail.id)));
            }
        }
        self.checks.remote.points.insert(id, needed);
        self.check_needed_objects();
        Ok(())
    }
}
