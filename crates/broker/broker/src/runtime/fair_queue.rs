//! The order in which a pool runs the jobs of several tenants (guarantee `tenant-fairness`).
//!
//! # Invariant
//! A free thread goes to the waiting tenant with the fewest running jobs. Tenants with equally many
//! take turns, and each tenant's jobs begin in order unless they are grouped.

use std::collections::{BTreeMap, VecDeque};

use ottla_ledger::Tenant;

/// A job queue that is fair among tenants. The tenant `None` stands for the broker's own jobs.
pub(crate) struct FairQueue<J> {
    /// The tenants with a waiting or running job, in the order of their turns.
    tenants: VecDeque<TenantJobs<J>>,
    /// The most jobs of one tenant that run together.
    pub(crate) running_max: usize,
}

struct TenantJobs<J> {
    tenant: Option<Tenant>,
    waiting: VecDeque<J>,
    running: usize,
}

impl<J> Default for FairQueue<J> {
    fn default() -> Self {
        FairQueue {
            tenants: VecDeque::new(),
            running_max: usize::MAX,
        }
    }
}

impl<J> FairQueue<J> {
    pub(crate) fn push(&mut self, tenant: Option<&Tenant>, job: J) {
        self.waiting_mut(tenant).push_back(job);
    }

    /// Like [`FairQueue::push`], but round-robin among the groups within a tenant's jobs. For
    /// example, with jobs A1, A2 and A3 waiting, B1 is queued before A2.
    pub(crate) fn push_grouped<G: Ord>(
        &mut self,
        tenant: Option<&Tenant>,
        job: J,
        group_of: impl Fn(&J) -> G,
    ) {
        let waiting = self.waiting_mut(tenant);
        let group = group_of(&job);
        let mut counts = BTreeMap::<G, usize>::new();
        let turn = 1 + waiting
            .iter()
            .filter(|other| group_of(other) == group)
            .count();
        let first_of_later_turn = waiting.iter().position(|other| {
            let count = counts.entry(group_of(other)).or_default();
            *count += 1;
            *count > turn
        });
        waiting.insert(first_of_later_turn.unwrap_or(waiting.len()), job);
    }

    fn waiting_mut(&mut self, tenant: Option<&Tenant>) -> &mut VecDeque<J> {
        let at = self.position(tenant).unwrap_or_else(|| {
            self.tenants.push_back(TenantJobs {
                tenant: tenant.cloned(),
                waiting: VecDeque::new(),
                running: 0,
            });
            self.tenants.len() - 1
        });
        &mut self.tenants[at].waiting
    }

    /// Takes the next job. Pass its tenant to [`FairQueue::end`] after running it.
    pub(crate) fn begin(&mut self) -> Option<(Option<Tenant>, J)> {
        let (at, _) = self
            .tenants
            .iter()
            .enumerate()
            .filter(|(_, jobs)| !jobs.waiting.is_empty() && jobs.running < self.running_max)
            .min_by_key(|(_, jobs)| jobs.running)?;
        let mut jobs = self.tenants.remove(at)?;
        jobs.running += 1;
        let next = (jobs.tenant.clone(), jobs.waiting.pop_front()?);
        self.tenants.push_back(jobs);
        Some(next)
    }

    pub(crate) fn end(&mut self, tenant: Option<&Tenant>) {
        let Some(at) = self.position(tenant) else {
            return;
        };
        let jobs = &mut self.tenants[at];
        jobs.running -= 1;
        if jobs.running == 0 && jobs.waiting.is_empty() {
            self.tenants.remove(at);
        }
    }

    /// Returns the number of jobs that have begun and not ended.
    pub(crate) fn running(&self) -> usize {
        self.tenants.iter().map(|jobs| jobs.running).sum()
    }

    /// Removes the jobs that have not begun.
    pub(crate) fn take_waiting(&mut self) -> Vec<J> {
        let tenants = self.tenants.iter_mut();
        Vec::from_iter(tenants.flat_map(|jobs| jobs.waiting.drain(..)))
    }

    pub(crate) fn has_waiting(&self) -> bool {
        self.tenants.iter().any(|jobs| !jobs.waiting.is_empty())
    }

    fn position(&self, tenant: Option<&Tenant>) -> Option<usize> {
        self.tenants
            .iter()
            .position(|jobs| jobs.tenant.as_ref() == tenant)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_free_thread_goes_to_the_tenant_with_the_fewest_running_jobs() {
        let greedy = Tenant::named("greedy");
        let mut queue = FairQueue::default();
        (1..=4).for_each(|job| queue.push(Some(&greedy), job));
        let begin = |queue: &mut FairQueue<i32>| queue.begin().unwrap().1;
        assert_eq!([(); 3].map(|()| begin(&mut queue)), [1, 2, 3]);
        queue.running_max = 3;
        assert_eq!(queue.begin(), None);
        (10..=11).for_each(|job| queue.push(None, job));
        queue.end(Some(&greedy));
        for expected in [10, 11] {
            assert_eq!(begin(&mut queue), expected);
            queue.end(None);
        }
        assert_eq!(begin(&mut queue), 4);
        (0..3).for_each(|_| queue.end(Some(&greedy)));
        assert!(queue.tenants.is_empty());
    }
}
