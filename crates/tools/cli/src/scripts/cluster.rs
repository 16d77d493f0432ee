//! `kafka-cluster` and `kafka-broker-api-versions`.

use std::{collections::BTreeSet, time::Duration};

use futures::future::join_all;
use ottla_client::{Api, BrokerId, BrokerVersions};

use super::{
    connection::Settings,
    error::{Error, Exception, Result},
    java::{say, table},
    options::Options,
    script::{Main, Script, Syntax},
};

pub(super) const SCRIPT: Script = Script {
    name: "kafka-cluster",
    about: "kafka-cluster {cluster-id,list-endpoints,unregister}\n\
            Print the cluster's id or its brokers, or unregister a broker.",
    syntax: Syntax::Commands,
    options: "\
bootstrap-server,b <HOSTS> | The brokers to connect to.
command-config,config,c <FILE> | Client properties, such as those for TLS and SASL.
id,i <ID> | The broker to unregister.
include-fenced-brokers | Also list the brokers that are fenced.
bootstrap-controller,C <HOSTS> | Not supported: use --bootstrap-server.
",
    main: Main::Client(|options| Box::pin(run(options))),
    failure_text: None,
};

pub(super) const API_VERSIONS: Script = Script {
    name: "kafka-broker-api-versions",
    about: "Print the API versions of every broker.",
    syntax: Syntax::Options,
    options: "\
bootstrap-server <HOSTS> | The brokers to connect to.
command-config <FILE> | Client properties, such as those for TLS and SASL.
",
    main: Main::Client(|options| Box::pin(api_versions(options))),
    failure_text: None,
};

/// How long `kafka-broker-api-versions` waits for each broker. Kafka's tool uses the same timeout.
const BROKER_TIMEOUT: Duration = Duration::from_secs(5);

async fn run(options: &Options) -> Result {
    let settings = Settings::for_admin(options)?;
    let with_fenced = options.has("include-fenced-brokers");
    match (
        options.words().concat().as_str(),
        options.number("id")?,
        with_fenced,
    ) {
        ("cluster-id", None, false) => {
            let cluster = settings.connect().await?.admin.describe_cluster().await?;
            say(&format!("Cluster ID: {}", cluster.cluster_id))
        }
        ("unregister", Some(id), false) => {
            settings
                .connect()
                .await?
                .admin
                .unregister_broker(BrokerId(id))
                .await?;
            say(&format!("Broker {id} is no longer registered."))
        }
        ("list-endpoints", None, _) => list_endpoints(&settings, with_fenced).await,
        _ => Err(Error::usage(
            "The commands are cluster-id, list-endpoints [--include-fenced-brokers] and unregister --id ID.",
        )),
    }
}

async fn list_endpoints(settings: &Settings, with_fenced: bool) -> Result {
    let cluster = settings.connect().await?.admin.describe_cluster().await?;
    let fenced = cluster.fenced.iter().filter(|_| with_fenced);
    let mut nodes = Vec::from_iter(cluster.brokers.iter().map(|node| (node, "unfenced")));
    nodes.extend(fenced.map(|node| (node, "fenced")));
    nodes.sort_by_key(|(node, _)| node.id);
    let racks = nodes.iter().filter_map(|(node, _)| node.rack.as_ref());
    let rack_width = racks.map(String::len).max().unwrap_or(10);
    let rows = nodes.iter().map(|(node, state)| {
        vec![
            node.id.to_string(),
            node.host.clone(),
            node.port.to_string(),
            node.rack.as_deref().unwrap_or("null").to_owned(),
            (*state).to_owned(),
            "broker".to_owned(),
        ]
    });
    let columns = [
        ("ID", 10),
        ("HOST", 0),
        ("PORT", 10),
        ("RACK", rack_width),
        ("STATE", 10),
        ("ENDPOINT_TYPE", 15),
    ];
    say(&table(&columns, &["HOST"], &Vec::from_iter(rows)))
}

/// Prints each broker's API versions. As in Kafka, an unreachable broker does not fail the command,
/// because the other brokers may use this script as their health check.
async fn api_versions(options: &Options) -> Result {
    let settings = Settings::for_admin(options)?;
    let session = settings.connect().await?;
    let brokers = session.admin.describe_topics(Some(&[])).await?.brokers;
    let admin = session
        .admin
        .clone()
        .timeout(BROKER_TIMEOUT.min(settings.api_timeout));
    let responses = join_all(brokers.keys().map(|id| admin.broker_versions(*id))).await;
    let has_response = responses.iter().any(Result::is_ok);
    for (node, response) in brokers.values().zip(responses) {
        let text = match response {
            Ok(versions) => show_versions(&versions),
            Err(error) => format!("ERROR: {}", Exception::from(error)),
        };
        let id = node.id;
        let rack = node.rack.as_deref().unwrap_or("null");
        say(&format!(
            "{}:{} (id: {id} rack: {rack} isFenced: false) -> {text}",
            node.host, node.port
        ))?;
    }
    if !has_response {
        return Err(Error::failed(
            "No broker responded at its advertised address.",
        ));
    }
    Ok(())
}

fn show_versions(broker: &BrokerVersions) -> String {
    let known = Api::ALL.iter().map(|api| api.key());
    let keys = BTreeSet::from_iter(known.chain(broker.apis.keys().copied()));
    let lines = keys.into_iter().filter_map(|key| {
        let api = Api::from_key(key);
        // Kafka's tool lists neither controller-only APIs nor Ottla's private APIs.
        if api.is_some_and(|api| api.is_private() || api == Api::FetchSnapshot) {
            return None;
        }
        let name = api.map_or("UNKNOWN", Api::name);
        let Some(served) = broker.apis.get(&key).map(|range| range.versions) else {
            return Some(format!("\t{name}({key}): UNSUPPORTED"));
        };
        let mut line = format!("\t{name}({key}): {}", served.min);
        if served.max != served.min {
            line += &format!(" to {}", served.max);
        }
        line += &match api.map(Api::versions) {
            None => String::new(),
            Some(own) if own.max < served.min => " [unusable: node too new]".to_owned(),
            Some(own) if own.min > served.max => " [unusable: node too old]".to_owned(),
            Some(own) => format!(" [usable: {}]", own.max.min(served.max)),
        };
        Some(line)
    });
    format!("(\n{}\n)", Vec::from_iter(lines).join(",\n"))
}
