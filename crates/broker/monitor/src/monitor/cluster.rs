//! Gathers and combines the reports of all live brokers.

use std::collections::BTreeMap;

use futures::future::join_all;

use ottla_stats::{ClusterStats, Gathered, GroupLag, ThroughputSample, TopicStats};
use ottla_types::BrokerId;

use super::{GATHER_TIMEOUT, Monitor};
use crate::{
    clock::wall_ms,
    groups::Groups,
    protocol::{Offsets, Query, Report},
};

impl Monitor {
    /// Returns the union of every live broker's [`Monitor::local_offsets`].
    pub async fn cluster_offsets(&self) -> Gathered<Offsets> {
        let merge = |all: &mut Offsets, _, report: Report| {
            all.watermarks.extend(report.watermarks);
            all.groups.extend(report.groups);
        };
        self.gather(|_| Query::Offsets, merge).await
    }

    async fn gather<T: Default>(
        &self,
        query: impl Fn(BrokerId) -> Query,
        merge: impl Fn(&mut T, BrokerId, Report),
    ) -> Gathered<T> {
        let brokers: Vec<_> = self
            .broker
            .image()
            .live_brokers()
            .map(|broker| broker.broker_id)
            .collect();
        let queries: Vec<_> = brokers
            .iter()
            .map(|id| self.query(*id, query(*id), GATHER_TIMEOUT))
            .collect();
        let reports = join_all(queries).await;
        let mut gathered = Gathered::default();
        for (id, report) in brokers.into_iter().zip(reports) {
            match report {
                Some(report) => merge(&mut gathered.value, id, report),
                None => gathered.unreachable.push(id.get()),
            }
        }
        gathered
    }
}

#[async_trait::async_trait]
impl ClusterStats for Monitor {
    async fn throughput(&self) -> Gathered<Vec<ThroughputSample>> {
        let history = &self.state.throughput;
        let now_ms = wall_ms();
        let query = |id| Query::Throughput(history.lock().newest(id));
        let copy = |(): &mut (), id, report: Report| history.lock().add(id, report.throughput);
        let unreachable = self.gather(query, copy).await.unreachable;
        Gathered {
            value: history.lock().total(now_ms),
            unreachable,
        }
    }

    async fn broker_throughput(&self) -> Gathered<BTreeMap<i32, Vec<ThroughputSample>>> {
        let unreachable = self.throughput().await.unreachable;
        Gathered {
            value: self.state.throughput.lock().by_broker(),
            unreachable,
        }
    }

    async fn topics(&self, names: Option<Vec<String>>) -> Gathered<BTreeMap<String, TopicStats>> {
        let merge = |all: &mut BTreeMap<String, TopicStats>, _, report: Report| {
            for (name, stats) in report.topics {
                *all.entry(name).or_default() += stats;
            }
        };
        self.gather(|_| Query::Topics(names.clone()), merge).await
    }

    async fn groups(&self) -> Gathered<Vec<(String, GroupLag)>> {
        let merge = |all: &mut Vec<_>, _, report: Report| all.extend(report.groups);
        self.gather(|_| Query::Groups, merge).await
    }

    async fn group_details(&self, ids: Vec<String>) -> Gathered<Groups> {
        let merge = |all: &mut Groups, _, report: Report| all.extend(report.groups);
        self.gather(|_| Query::GroupDetails(ids.clone()), merge)
            .await
    }
}
