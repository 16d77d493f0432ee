//! The `ottla cluster` commands `describe`, `log-dirs`, `api-versions` and `unregister-broker`.

use std::collections::BTreeMap;

use clap::Args;
use ottla_client::{AdminError, BalancerScope, BrokerId, LogDir, Node, NodeStatus, RequestError};
use serde::Serialize;

use crate::{
    arguments::Format,
    confirm::Confirm,
    failure::Outcome,
    items::{or_dash, parse_broker},
    output::{Columns, Report, print, print_json},
    session::Session,
    text::{show_bytes, show_state},
};

#[derive(Serialize)]
struct Described {
    cluster_id: String,
    controller: Option<i32>,
    brokers: Vec<Broker>,
    fenced_brokers: Vec<Broker>,
}

#[derive(Serialize)]
struct Broker {
    id: i32,
    host: String,
    port: i32,
    rack: Option<String>,
    state: &'static str,
    flags: Vec<String>,
    #[serde(skip)]
    address: String,
}

/// Lists the registered brokers, and then fails if the list may be stale.
pub(crate) async fn describe(session: &Session) -> Outcome {
    let unconfirmed = &session.admin.unconfirmed_brokers().await;
    let cluster = session.admin.describe_cluster().await?;
    let flags = if unconfirmed.is_empty() {
        session.admin.broker_flags().await?
    } else {
        BTreeMap::new()
    };
    let rows = |mut nodes: Vec<Node>, status| {
        nodes.sort_by_key(|node| node.id);
        let status = move |id| unconfirmed.get(&id).map_or(status, |(status, _)| *status);
        Vec::from_iter(nodes.into_iter().map(|node| Broker {
            id: node.id.get(),
            address: node.address(),
            state: status(node.id).label(),
            flags: flags.get(&node.id).cloned().unwrap_or_default(),
            host: node.host,
            port: node.port,
            rack: node.rack,
        }))
    };
    let described = Described {
        cluster_id: cluster.cluster_id,
        controller: cluster.controller.map(BrokerId::get),
        brokers: rows(cluster.brokers, NodeStatus::Up),
        fenced_brokers: rows(cluster.fenced, NodeStatus::Down),
    };
    if session.format == Format::Json {
        print_json(&described)?;
        return Session::fail_if_unconfirmed(unconfirmed);
    }
    let controller = or_dash(described.controller);
    print(&format!(
        "cluster {}, controller {controller}\n",
        described.cluster_id
    ))?;
    let mut columns = Columns::new(&["BROKER#", "ADDRESS", "RACK", "STATE"]);
    for broker in described.brokers.iter().chain(&described.fenced_brokers) {
        columns.row([
            broker.id.to_string(),
            broker.address.clone(),
            or_dash(broker.rack.as_ref()),
            show_state(broker.state, &broker.flags),
        ]);
    }
    columns.print()?;
    Session::fail_if_unconfirmed(unconfirmed)
}

/// Returns the `named` brokers, or all live brokers if none is named. Fails if a named broker is
/// down.
async fn select_brokers(session: &Session, named: &[BrokerId]) -> Outcome<Vec<BrokerId>> {
    let (mut live, down) = session.brokers(&[]).await?;
    for broker in down.iter().filter(|_| named.is_empty()) {
        eprintln!("ottla: warning: broker {broker} is down and not included");
    }
    live.sort_unstable();
    for broker in named {
        if !live.contains(broker) {
            return Err(RequestError::UnknownBroker(*broker).into());
        }
    }
    Ok(if named.is_empty() {
        live
    } else {
        named.to_vec()
    })
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  ottla cluster log-dirs\n  \
    ottla cluster log-dirs --broker 1 --partitions -o json")]
pub(crate) struct LogDirsArguments {
    /// Query only these brokers
    #[arg(long = "broker", value_name = "ID", value_delimiter = ',', value_parser = parse_broker)]
    brokers: Vec<BrokerId>,
    /// Also show each partition's size and lag
    #[arg(long)]
    partitions: bool,
    /// Show only matching topics; implies --partitions (repeatable)
    #[arg(long = "topic", value_name = "PATTERN")]
    topics: Vec<crate::pattern::Pattern>,
}

#[derive(Serialize)]
struct Dir {
    broker: i32,
    path: String,
    error: Option<String>,
    cordoned: bool,
    total_bytes: Option<i64>,
    usable_bytes: Option<i64>,
    log_bytes: i64,
    replicas: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    partitions: Option<Vec<ReplicaOnDisk>>,
}

#[derive(Serialize)]
struct ReplicaOnDisk {
    topic: String,
    partition: i32,
    size_bytes: i64,
    offset_lag: i64,
    /// Whether this is a future replica: the copy that a move between log directories is writing.
    future: bool,
}

pub(crate) async fn log_dirs(session: &Session, arguments: &LogDirsArguments) -> Outcome {
    let mut dirs = Vec::new();
    for broker in select_brokers(session, &arguments.brokers).await? {
        let mut degraded = session.admin.degraded_dirs(broker).await?;
        for dir in session.admin.describe_log_dirs(broker).await? {
            let mut row = dir_row(broker, dir, arguments);
            row.error = row.error.or(degraded.remove(&row.path));
            dirs.push(row);
        }
    }
    if session.format == Format::Json {
        return print_json(&dirs);
    }
    let mut columns = Columns::new(&[
        "BROKER#",
        "PATH",
        "REPLICAS#",
        "LOGS#",
        "FREE#",
        "DISK#",
        "ERROR",
    ]);
    let bytes =
        |size: Option<i64>| or_dash(size.and_then(|s| u64::try_from(s).ok()).map(show_bytes));
    for dir in &dirs {
        columns.row([
            dir.broker.to_string(),
            format!(
                "{}{}",
                dir.path,
                if dir.cordoned { " (cordoned)" } else { "" }
            ),
            dir.replicas.to_string(),
            bytes(Some(dir.log_bytes)),
            bytes(dir.usable_bytes),
            bytes(dir.total_bytes),
            or_dash(dir.error.as_ref()),
        ]);
    }
    columns.print()?;
    if dirs.iter().all(|dir| dir.partitions.is_none()) {
        return Ok(());
    }
    print("\n")?;
    let mut columns = Columns::new(&["BROKER#", "TOPIC", "PARTITION#", "SIZE#", "LAG#", "PATH"]);
    for dir in &dirs {
        for replica in dir.partitions.iter().flatten() {
            columns.row([
                dir.broker.to_string(),
                replica.topic.clone(),
                replica.partition.to_string(),
                bytes(Some(replica.size_bytes)),
                replica.offset_lag.to_string(),
                format!(
                    "{}{}",
                    dir.path,
                    if replica.future { " (moving here)" } else { "" }
                ),
            ]);
        }
    }
    columns.print()
}

fn dir_row(broker: BrokerId, dir: LogDir, arguments: &LogDirsArguments) -> Dir {
    let with_partitions = arguments.partitions || !arguments.topics.is_empty();
    let current = dir.replicas.iter().map(|replica| (replica, false));
    let partitions = current
        .chain(dir.future_replicas.iter().map(|replica| (replica, true)))
        .filter(|((partition, _), _)| {
            crate::pattern::any_matches(&arguments.topics, &partition.topic)
        })
        .map(|((partition, replica), future)| ReplicaOnDisk {
            future,
            topic: partition.topic.to_string(),
            partition: partition.partition,
            size_bytes: replica.size_bytes,
            offset_lag: replica.offset_lag,
        });
    let sizes = dir.replicas.values().map(|replica| replica.size_bytes);
    Dir {
        broker: broker.get(),
        error: dir.error.map(|error| error.to_string()),
        cordoned: dir.is_cordoned,
        total_bytes: dir.total_bytes,
        usable_bytes: dir.usable_bytes,
        log_bytes: sizes.fold(0, i64::saturating_add),
        replicas: dir.replicas.len(),
        partitions: with_partitions.then(|| partitions.collect()),
        path: dir.path,
    }
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  ottla cluster api-versions\n  \
    ottla cluster api-versions --broker 2 -o json")]
pub(crate) struct ApiVersionsArguments {
    /// Query only these brokers
    #[arg(long = "broker", value_name = "ID", value_delimiter = ',', value_parser = parse_broker)]
    brokers: Vec<BrokerId>,
}

#[derive(Serialize)]
struct Served {
    broker: i32,
    apis: Vec<Api>,
}

#[derive(Serialize)]
struct Api {
    key: i16,
    name: Option<String>,
    min_version: i16,
    max_version: i16,
}

pub(crate) async fn api_versions(session: &Session, arguments: &ApiVersionsArguments) -> Outcome {
    let mut served = Vec::new();
    for broker in select_brokers(session, &arguments.brokers).await? {
        let versions = session.admin.broker_versions(broker).await?;
        let apis = versions.apis.into_iter().map(|(key, range)| Api {
            key,
            name: range.name,
            min_version: range.versions.min,
            max_version: range.versions.max,
        });
        served.push(Served {
            broker: broker.get(),
            apis: apis.collect(),
        });
    }
    if session.format == Format::Json {
        return print_json(&served);
    }
    // Brokers of the same release support the same versions, so group the brokers by version range.
    let mut by_range: BTreeMap<(i16, String, String), Vec<i32>> = BTreeMap::new();
    for entry in &served {
        for api in &entry.apis {
            let versions = format!("{}-{}", api.min_version, api.max_version);
            let range = (api.key, or_dash(api.name.as_ref()), versions);
            by_range.entry(range).or_default().push(entry.broker);
        }
    }
    let mut columns = Columns::new(&["KEY#", "API", "VERSIONS", "BROKERS"]);
    for ((key, name, versions), brokers) in by_range {
        let brokers: Vec<String> = brokers.iter().map(ToString::to_string).collect();
        columns.row([key.to_string(), name, versions, brokers.join(",")]);
    }
    columns.print()
}

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  ottla cluster unregister-broker 4\n\nThe broker must be \
    shut down. In Ottla, prefer `ottla broker decommission`, which reports the partitions that it cannot move."
)]
pub(crate) struct UnregisterArguments {
    /// Id of the broker to unregister
    #[arg(value_name = "ID", value_parser = parse_broker)]
    broker: BrokerId,
    #[command(flatten)]
    confirm: Confirm,
}

pub(crate) async fn unregister(session: &Session, arguments: &UnregisterArguments) -> Outcome {
    arguments.confirm.ask(&format!(
        "remove broker {} from the cluster",
        arguments.broker
    ))?;
    let result = session.admin.unregister_broker(arguments.broker).await;
    let status = session
        .admin
        .describe_balancer(BalancerScope::Broker(arguments.broker))
        .await;
    let done = match status {
        Ok(status)
            if status
                .brokers
                .iter()
                .any(|broker| broker.id == arguments.broker.get()) =>
        {
            "is being decommissioned, because it has replicas"
        }
        Err(AdminError::TimedOut(_)) => "is unregistered, or is being decommissioned",
        // Without a balancer, the request takes effect immediately.
        Ok(_) | Err(_) => "unregistered",
    };
    let mut report = Report::new(session.format);
    report.add(format!("broker {}", arguments.broker), done, result);
    report.end()
}
