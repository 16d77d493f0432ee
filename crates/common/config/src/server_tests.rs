//! Tests of loading a complete node configuration.

use super::*;
use crate::error::{ConfigError, ConfigErrors};
use crate::sources::{ConfigFile, Sources};

/// Loads the configuration of a minimal combined node with `lines` appended.
pub(crate) fn server_with(lines: &str) -> ServerConfig {
    load(lines).unwrap()
}

fn load(lines: &str) -> Result<ServerConfig, ConfigErrors> {
    let text = format!(
        "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@a:9093\n\
         listeners=PLAINTEXT://a:9092,CONTROLLER://a:9093\n\
         controller.listener.names=CONTROLLER\n{lines}"
    );
    let file = ConfigFile {
        name: "f".to_owned(),
        text,
    };
    let sources = Sources {
        file: Some(file),
        hostname: "here".to_owned(),
        ..Sources::default()
    };
    ServerConfig::load(&sources).map(|loaded| loaded.config)
}

fn rejected(lines: &str) -> ConfigError {
    load(lines).unwrap_err().0.remove(0)
}

#[test]
fn ottla_defaults_replace_kafka_defaults() {
    let config = server_with("");
    assert_eq!(config.cluster.broker_session_timeout_ms, 2500);
    assert_eq!(config.cluster.broker_heartbeat_interval_ms, 200);
    assert_eq!(config.replication.replica_lag_time_max_ms, 10_000);
    assert_eq!(config.groups.group_initial_rebalance_delay_ms, 3000);
    assert_eq!(config.network.queued_max_request_bytes, Some(256 << 20));
    assert_eq!(config.topics.default_replication_factor, None);
    assert_eq!(config.groups.offsets_topic_replication_factor, None);
}

#[test]
fn a_limit_of_minus_one_is_parsed_as_none() {
    let config = server_with("queued.max.request.bytes=-1\nsocket.receive.buffer.bytes=102400\n");
    assert_eq!(config.network.queued_max_request_bytes, None);
    assert_eq!(config.network.socket_send_buffer_bytes, None);
    assert_eq!(config.network.socket_receive_buffer_bytes, Some(102_400));
    assert_eq!(
        config.network.connection_limits.max_connections,
        i32::MAX.unsigned_abs() as usize
    );
}

#[test]
fn node_id_and_broker_id_must_agree() {
    assert_eq!(rejected("broker.id=2").key, "broker.id");
    assert_eq!(server_with("broker.id=1").node_id, BrokerId(1));
}

#[test]
fn log_dirs_overrides_log_dir_and_is_the_default_of_metadata_log_dir() {
    assert_eq!(server_with("").log_dir, PathBuf::from("/var/lib/ottla"));
    let config = server_with("log.dirs=/d\nlog.dir=/e\n");
    assert_eq!(
        (config.log_dir, config.metadata_log_dir),
        ("/d".into(), "/d".into())
    );
    assert_eq!(
        server_with("metadata.log.dir=/m").metadata_log_dir,
        PathBuf::from("/m")
    );
}

#[test]
fn a_node_must_be_a_voter_exactly_if_it_has_the_controller_role() {
    assert!(
        rejected("node.id=2")
            .reason
            .contains("not among the voters")
    );
    let broker = "process.roles=broker\nlisteners=PLAINTEXT://a:9092\n";
    assert!(rejected(broker).reason.contains("not a controller"));
    assert!(
        rejected("process.roles=broker,broker")
            .accepted
            .unwrap()
            .contains("both")
    );
    assert!(
        rejected("controller.quorum.voters=")
            .reason
            .contains("must name")
    );
}

#[test]
fn an_interval_longer_than_its_timeout_is_rejected() {
    let error = rejected("broker.heartbeat.interval.ms=3000\nbroker.session.timeout.ms=2000");
    assert_eq!(error.key, "broker.heartbeat.interval.ms");
    assert_eq!(
        rejected("group.min.session.timeout.ms=2000000").key,
        "group.min.session.timeout.ms"
    );
}

#[test]
fn limits_per_address_are_read_and_checked() {
    let config = server_with("max.connections.per.ip.overrides=127.0.0.1:5,[::1]:6");
    let overrides = &config
        .network
        .connection_limits
        .max_connections_per_ip_overrides;
    assert_eq!(overrides.values().copied().collect::<Vec<_>>(), [5, 6]);
    assert!(
        rejected("max.connections.per.ip.overrides=a:b")
            .reason
            .contains("address:count")
    );
}

#[test]
fn connection_limits_follow_dynamic_configs() {
    let config = server_with("max.connections=7");
    let dynamic = BTreeMap::from([("max.connections".to_owned(), "9".to_owned())]);
    assert_eq!(config.connection_limits(None, None).max_connections, 7);
    assert_eq!(config.connection_limits(None, &dynamic).max_connections, 9);
}

#[test]
fn the_example_config_in_the_documentation_loads() {
    let page = crate::docs::configuration_markdown();
    let text = page
        .split("```")
        .nth(1)
        .unwrap()
        .strip_prefix("properties")
        .unwrap();
    let file = ConfigFile {
        name: "f".to_owned(),
        text: text.to_owned(),
    };
    let loaded = ServerConfig::load(&Sources {
        file: Some(file),
        ..Sources::default()
    })
    .unwrap();
    assert!(loaded.warnings.is_empty() && loaded.notes.is_empty());
    assert_eq!(loaded.config.quorum.voters().len(), 3);
}

#[test]
fn dynamic_broker_configs_override_the_file() {
    let server = server_with("producer.id.expiration.ms=7000\n");
    let set = |value: &str| {
        std::collections::BTreeMap::from([(
            "producer.id.expiration.ms".to_owned(),
            value.to_owned(),
        )])
    };
    let broker = set("5000");
    let cluster = set("6000");
    assert_eq!(server.producer_id_expiration_ms(None, None), 7000);
    assert_eq!(server.producer_id_expiration_ms(None, &cluster), 6000);
    assert_eq!(server.producer_id_expiration_ms(&broker, &cluster), 5000);
    let rate = std::collections::BTreeMap::from([(
        "max.connection.creation.rate".to_owned(),
        "9".to_owned(),
    )]);
    let limits = server.connection_limits(&rate, None);
    assert_eq!(limits.max_connection_creation_rate, 9);
    assert!(
        server
            .connection_limits(None, None)
            .max_connection_creation_rate
            > 1 << 30
    );
}

#[test]
fn only_ottla_unstable_levels_enable_turns_on_the_unreleased_feature_level() {
    use ottla_types::Levels;
    for (key, levels, warning) in [
        (
            "unstable.feature.versions.enable",
            Levels::STABLE,
            "ignored",
        ),
        (
            "ottla.unstable.levels.enable",
            Levels::UNSTABLE,
            "for tests only",
        ),
    ] {
        let sources = crate::Sources {
            overrides: vec![format!("{key}=true")],
            hostname: "localhost".to_owned(),
            ..crate::Sources::default()
        };
        let loaded = ServerConfig::load(&sources).unwrap();
        assert_eq!(loaded.config.cluster.supported_levels, levels);
        assert!(loaded.warnings.concat().contains(warning), "{key}");
    }
}
