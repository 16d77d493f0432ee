//! The list of brokers, and the state, replicas and configs of one broker.

mod configs;
mod details;

use std::collections::BTreeMap;

use askama::Template;
use axum::{extract::Query, response::Response};

use ottla_access::{Operation, Resource};
use ottla_client::{BrokerId, QuorumDescription};
use ottla_metadata::{BrokerRecord, Image, PartitionRecord};
use ottla_stats::{Gathered, Rates, ThroughputSample};

pub(super) use self::{configs::show as configs, details::show};
use super::{
    health,
    params::Params,
    sorting::{Column, MAIN, Sorted},
    sources,
};
use crate::{
    context::Context,
    error::{PageError, render},
    format::Figure,
};

#[derive(Template)]
#[template(path = "brokers.html")]
struct List<'a> {
    cx: &'a Context,
    params: &'a Params,
    rows: Vec<Broker>,
    table: Sorted,
}

/// The summary of a registered broker. The counts cover the topics that the user may describe.
struct Broker {
    record: BrokerRecord,
    /// The state and its CSS class.
    state: (String, &'static str),
    /// The node's roles. `None` if the controller quorum could not be described.
    roles: Option<&'static str>,
    leaders: usize,
    followers: usize,
    /// The number of the broker's replicas that are out of sync. `None` if the metadata may be
    /// stale.
    out_of_sync: Option<usize>,
    free_bytes: Option<i64>,
    /// The broker's current traffic. `None` if the broker did not respond.
    rates: Option<Rates>,
}

const COLUMNS: &[Column<Broker>] = &[
    Column::Ordinal("id", |row| row.record.broker_id.get().whole()),
    Column::Text("state", |row| Some(row.state.0.clone())),
    Column::Text("roles", |row| row.roles.map(str::to_owned)),
    Column::Text("rack", |row| row.record.rack.clone()),
    Column::Amount("leaders", |row| row.leaders.whole()),
    Column::Amount("followers", |row| row.followers.whole()),
    Column::Amount("out-of-sync", |row| row.out_of_sync.whole()),
    Column::Amount("free", |row| row.free_bytes.whole()),
    Column::Amount("produced", |row| row.bytes_in().whole()),
    Column::Amount("consumed", |row| row.bytes_out().whole()),
];

pub(super) async fn list(cx: Context, Query(params): Query<Params>) -> Result<Response, PageError> {
    params.allow(&["q", "sort", "order", "page"])?;
    let (reports, dirs) = tokio::join!(Reports::gather(&cx), sources::log_dirs(&cx, &[]));
    let mut brokers = reports?.summarize(&cx, &cx.image());
    for (id, dir) in dirs {
        if let Some(broker) = brokers.get_mut(&id) {
            broker.free_bytes = dir.usable_bytes;
        }
    }
    let matches = params.matcher();
    let mut rows = Vec::from_iter(brokers.into_values());
    rows.retain(|Broker { record, .. }| {
        matches(&record.broker_id.to_string())
            || record.rack.as_deref().is_some_and(&matches)
            || record
                .endpoints
                .iter()
                .any(|endpoint| matches(&endpoint.host))
    });
    render(&List {
        cx: &cx,
        params: &params,
        table: MAIN.show(&params, &mut rows, COLUMNS)?,
        rows,
    })
}

/// What the nodes currently report. A user without DESCRIBE on the cluster only learns which nodes
/// respond.
struct Reports {
    quorum: Option<QuorumDescription>,
    throughput: Gathered<BTreeMap<i32, Vec<ThroughputSample>>>,
}

impl Reports {
    async fn gather(cx: &Context) -> Result<Reports, PageError> {
        let sees_cluster = cx.allows(Operation::Describe, Resource::CLUSTER);
        let quorum = async {
            if sees_cluster {
                sources::reader(cx).describe_quorum().await.ok()
            } else {
                None
            }
        };
        let stats = cx.stats()?;
        let (quorum, mut throughput, _) =
            tokio::join!(quorum, stats.broker_throughput(), sources::self_reports(cx));
        cx.set_unreachable(&throughput.unreachable);
        // Drop the samples of brokers that did not respond, because their last sample is not their
        // current traffic.
        let image = cx.image();
        let mut live: Vec<i32> = image
            .live_brokers()
            .map(|broker| broker.broker_id.get())
            .collect();
        live.retain(|id| sees_cluster && !throughput.unreachable.contains(id));
        throughput.value.retain(|id, _| live.contains(id));
        Ok(Reports { quorum, throughput })
    }

    fn summarize(&self, cx: &Context, image: &Image) -> BTreeMap<BrokerId, Broker> {
        let mut brokers = BTreeMap::new();
        let sees_cluster = cx.allows(Operation::Describe, Resource::CLUSTER);
        for (id, record) in &image.brokers {
            let samples = self.throughput.value.get(&id.get());
            let problem = health::broker_problem(cx, record);
            let mut words = vec![problem.unwrap_or("up")];
            words.extend(record.flag_names().filter(|_| sees_cluster));
            let tone = match problem {
                Some(_) => "bad",
                None if words.len() > 1 => "warn",
                None => "ok",
            };
            let broker = Broker {
                record: BrokerRecord::clone(record),
                state: (words.join(", "), tone),
                roles: self.quorum.as_ref().map(|quorum| roles(quorum, *id)),
                leaders: 0,
                followers: 0,
                out_of_sync: (!cx.doubts(*id)).then_some(0),
                free_bytes: None,
                rates: samples.and_then(|samples| Some(samples.last()?.rates)),
            };
            brokers.insert(*id, broker);
        }
        let topics = image.topics.values();
        let visible = topics.filter(|topic| sources::sees_topic(cx, &topic.name));
        for partition in visible.flat_map(|topic| topic.partitions.values()) {
            for id in partition.replicas() {
                if let Some(broker) = brokers.get_mut(id) {
                    let leads = partition.leader() == Some(*id);
                    broker.leaders += usize::from(leads);
                    broker.followers += usize::from(!leads);
                    if let Some(count) = &mut broker.out_of_sync {
                        *count += usize::from(is_out_of_sync(image, partition, *id));
                    }
                }
            }
        }
        brokers
    }
}

impl Broker {
    fn bytes_in(&self) -> Option<f64> {
        self.rates.map(|rates| rates.bytes_in)
    }

    fn bytes_out(&self) -> Option<f64> {
        self.rates.map(|rates| rates.bytes_out)
    }

    fn follower_bytes_out(&self) -> Option<f64> {
        self.rates.map(|rates| rates.follower_bytes_out)
    }
}

fn roles(quorum: &QuorumDescription, id: BrokerId) -> &'static str {
    if quorum.leader == Some(id) {
        "broker, active controller"
    } else if quorum.voters.iter().any(|voter| voter.id == id) {
        "broker, controller"
    } else {
        "broker"
    }
}

fn is_out_of_sync(image: &Image, partition: &PartitionRecord, id: BrokerId) -> bool {
    !partition.isr().contains(&id) || image.is_replica_offline(id) || partition.is_offline_on(id)
}

/// Returns the registered broker that a path segment names.
fn find(image: &Image, id: &str) -> Result<BrokerId, PageError> {
    let parsed = id.parse().ok().and_then(BrokerId::new);
    let found = parsed.filter(|id| image.brokers.contains_key(id));
    found.ok_or_else(|| PageError::not_found(format!("There is no broker {id}.")))
}
