//! Configurations written for Kafka and its container images.

use ottla_config::{ConfigFile, Loaded, QuorumConfig, ServerConfig, Site, Sources};

const COMBINED: &str = "process.roles=broker,controller node.id=1 \
    controller.listener.names=CONTROLLER listeners=PLAINTEXT://:9092,CONTROLLER://:9093";

/// Loads whitespace-separated settings; those that start with `KAFKA_` are environment variables.
fn load(settings: &str) -> Result<Loaded, String> {
    let (variables, lines): (Vec<&str>, _) = settings
        .split_whitespace()
        .partition(|line| line.starts_with("KAFKA_"));
    let variables = variables.iter().filter_map(|line| line.split_once('='));
    let sources = Sources {
        file: (!lines.is_empty()).then(|| ConfigFile {
            name: "f".to_owned(),
            text: lines.join("\n"),
        }),
        environment: variables
            .map(|(name, value)| (name.into(), value.into()))
            .collect(),
        hostname: "here".to_owned(),
        site: Site::Image,
        ..Sources::default()
    };
    ServerConfig::load(&sources).map_err(|errors| errors.to_string())
}

fn combined(settings: &str) -> Result<Loaded, String> {
    load(&format!(
        "{COMBINED} controller.quorum.voters=1@a:9093 {settings}"
    ))
}

#[test]
fn removed_vendor_and_client_keys_warn_without_their_values() {
    for key in [
        "inter.broker.protocol.version",
        "zookeeper.connect",
        "delegation.token.master.key",
        "confluent.license",
        "max.request.size",
        "security.protocol",
        "sasl.mechanism",
        "KAFKA_SSL_KEYSTORE_CREDENTIALS",
        "KAFKA_CFG_MAX_REQUEST_SIZE",
    ] {
        let warnings = combined(&format!("{key}=hunter2"))
            .unwrap()
            .warnings
            .concat();
        assert!(
            warnings.contains(key) && !warnings.contains("hunter2"),
            "{warnings}"
        );
    }
}

#[test]
fn misspelt_security_and_ottla_keys_are_errors() {
    for (key, meant) in [
        ("authoriser.class.name", "authorizer.class.name"),
        ("authorizer.class", "authorizer.class.name"),
        ("SSL_CLIENT_AUTH", "ssl.client.auth"),
        ("ssl.keystore.pasword", "ssl.keystore.password"),
        ("sasl.enabled.mechanism", "sasl.enabled.mechanisms"),
        (
            "inter.broker.security.protocol",
            "security.inter.broker.protocol",
        ),
        ("listener", "listeners"),
        ("KAFKA_SUPER_USER", "super.users"),
        ("KAFKA_CFG_OTTLA_SHARD", "ottla.shards"),
    ] {
        let error = combined(&format!("{key}=hunter2")).unwrap_err();
        assert!(
            error.ends_with(&format!("did you mean {meant}?")),
            "{error}"
        );
        assert!(!error.contains("hunter2"), "{error}");
    }
}

#[test]
fn kafka_cfg_variables_override_kafka_variables_in_any_order() {
    let bitnami = "KAFKA_CFG_NUM_PARTITIONS=3";
    let apache = "KAFKA_NUM_PARTITIONS=2";
    for settings in [[bitnami, apache], [apache, bitnami]] {
        let config = combined(&settings.join(" ")).unwrap().config;
        assert_eq!(config.topics.num_partitions, 3);
    }
}

#[test]
fn voters_take_precedence_over_bootstrap_servers() {
    let servers = "controller.quorum.bootstrap.servers=a:1,CONTROLLER://[::1]:2,a:1";
    let quorum = |more| {
        load(&format!("{COMBINED} {servers} {more}"))
            .unwrap()
            .config
            .quorum
    };
    let addresses = vec![("a".to_owned(), 1), ("::1".to_owned(), 2)];
    assert_eq!(quorum(""), QuorumConfig::BootstrapServers(addresses));
    for voters in [
        "controller.quorum.voters=1@localhost:9093",
        "KAFKA_INITIAL_CONTROLLERS=1@localhost:9093:AAAAAAAAAAAAAAAAAAAB0w",
    ] {
        assert_eq!(quorum(voters).voters()[0].to_string(), "1@localhost:9093");
    }
}

#[test]
fn only_a_configuration_without_any_sign_of_a_cluster_is_a_single_node() {
    for settings in [
        "",
        "broker.id=7 listeners=PLAINTEXT://:9093",
        "listeners=A://:9092,CONTROLLER://:9093 listener.security.protocol.map=A:PLAINTEXT",
    ] {
        let config = load(settings).unwrap().config;
        assert_eq!(config.quorum, QuorumConfig::SingleNode);
        assert_eq!(config.listeners.clients.len(), 1);
        assert_eq!(config.listeners.controllers.len(), 1);
    }
    for settings in [
        COMBINED,
        "controller.quorum.voters=1@a:9093",
        "controller.quorum.bootstrap.servers=a:9093",
        "KAFKA_CONTROLLER_QUORUM_VOTERS=",
        "KAFKA_PROCESS_ROLE=broker",
        "quorum.voters=1@a:9093",
        "zookeeper.connection.timeout.ms=6000",
    ] {
        assert!(load(settings).is_err(), "{settings}");
    }
}

#[test]
fn a_zookeeper_configuration_without_a_sign_of_other_brokers_is_a_single_node() {
    for (settings, found, advertised) in [
        ("z", ("z:2181", "", false), ("here", 9092)),
        (
            "z:1/a/b/ broker.id=1",
            ("z:1", "/a/b", true),
            ("here", 9092),
        ),
        (
            "[::1]:1/ broker.id=0",
            ("[::1]:1", "", false),
            ("here", 9092),
        ),
        (
            "z port=1 advertised.host.name=k",
            ("z:2181", "", false),
            ("k", 1),
        ),
    ] {
        let loaded = load(&format!("zookeeper.connect={settings}")).unwrap();
        assert_eq!(loaded.warnings, [""; 0]);
        assert_eq!(loaded.config.quorum, QuorumConfig::SingleNode);
        let own = loaded.config.zookeeper.unwrap();
        assert_eq!((&*own.server, &*own.chroot, own.is_broker_1), found);
        let listener = &loaded.config.listeners.clients[0];
        let (host, port) = listener.advertised.clone().unwrap();
        assert_eq!((host.as_str(), port), advertised);
    }
    for sign in [
        "broker.id=2",
        "default.replication.factor=2",
        "KAFKA_CFG_TRANSACTION_STATE_LOG_REPLICATION_FACTOR=3",
        "controller.quorum.voters=1@a:9093",
    ] {
        let error = load(&format!("zookeeper.connect=z {sign}")).unwrap_err();
        assert!(error.contains(&format!("{sign} suggests")), "{error}");
    }
    assert_eq!(
        combined("zookeeper.connect=z").unwrap().config.zookeeper,
        None
    );
}

#[test]
fn the_settings_suggested_to_replace_a_zookeeper_configuration_are_valid() {
    for (settings, line, advertised) in [
        (
            "zookeeper.connect=z:2181 broker.id=2",
            "controller.quorum.voters=2@localhost:9093",
            ("here", 9092),
        ),
        (
            "zookeeper.connect=y:2181,z:2181 port=9093 advertised.host.name=k",
            "listeners=PLAINTEXT://:9093,CONTROLLER://:9094",
            ("k", 9093),
        ),
        (
            "KAFKA_ZOOKEEPER_CONNECT=z:2181 KAFKA_ADVERTISED_LISTENERS=IN://k:29092 \
             KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=3 \
             KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=IN:PLAINTEXT",
            "KAFKA_LISTENERS=IN://:29092,CONTROLLER://:9093",
            ("k", 29092),
        ),
        (
            "KAFKA_CFG_ZOOKEEPER_CONNECT=z:2181 KAFKA_BROKER_ID=-1 KAFKA_MIN_INSYNC_REPLICAS=2",
            "KAFKA_CFG_NODE_ID=1",
            ("here", 9092),
        ),
    ] {
        let error = load(settings).unwrap_err();
        let lines: Vec<&str> = error
            .lines()
            .filter_map(|line| line.strip_prefix("  "))
            .collect();
        assert!(lines.contains(&line), "{error}");
        let config = load(&format!("{settings} {}", lines.join(" ")))
            .unwrap()
            .config;
        let (host, port) = config.listeners.clients[0].advertised.clone().unwrap();
        assert_eq!((host.as_str(), port), advertised);
    }
}

#[test]
fn a_heartbeat_interval_too_long_for_the_default_session_timeout_is_reset() {
    for (session, expected) in [("", 200), ("broker.session.timeout.ms=9000", 2000)] {
        let loaded = combined(&format!("broker.heartbeat.interval.ms=2000 {session}")).unwrap();
        assert_eq!(loaded.config.cluster.broker_heartbeat_interval_ms, expected);
        assert_eq!(loaded.warnings.len(), usize::from(session.is_empty()));
    }
}

#[test]
fn the_controller_that_replaces_zookeeper_is_no_more_open_than_the_inter_broker_listener() {
    let error = load(
        "zookeeper.connect=y:1,z:1 listeners=OUT://:9092,IN://10.0.0.1:9094 inter.broker.listener.name=IN \
         listener.security.protocol.map=OUT:PLAINTEXT,IN:SASL_SSL sasl.mechanism.inter.broker.protocol=PLAIN \
         listener.name.in.ssl.client.auth=required listener.name.in.plain.sasl.jaas.config=hunter2",
    )
    .unwrap_err();
    for line in [
        "CONTROLLER://10.0.0.1:9093\n",
        "CONTROLLER:SASL_SSL\n",
        "sasl.mechanism.controller.protocol=PLAIN\n",
        "listener.name.controller.ssl.client.auth=required\n",
        "listener.name.controller.plain.sasl.jaas.config=<the value of",
    ] {
        assert!(
            error.contains(line) && !error.contains("hunter2"),
            "{error}"
        );
    }
}

#[test]
fn the_controller_that_replaces_zookeeper_does_not_fall_back_to_the_users_of_all_listeners() {
    let settings = "zookeeper.connect=y:1,z:1 listeners=SASL_PLAINTEXT://:9092 \
        sasl.mechanism.inter.broker.protocol=PLAIN java.security.auth.login.config=/jaas";
    let error = load(settings).unwrap_err();
    for line in [
        "controller.sasl.enabled.mechanisms=PLAIN\n",
        "controller.plain.sasl.jaas.config=<the JAAS entry",
    ] {
        assert!(error.contains(line), "{error}");
    }
}

#[test]
fn no_implied_listener_is_more_open_than_the_configured_ones() {
    let secured = "listeners=LOCAL://127.0.0.1:1,OUT://:2 listener.security.protocol.map=LOCAL:PLAINTEXT,OUT:SSL";
    for (name, host) in [("LOCAL", "127.0.0.1"), ("OUT", "")] {
        let loaded = load(&format!(
            "{secured} ottla.http.security.listener.name={name}"
        ));
        assert_eq!(loaded.unwrap().config.listeners.http.unwrap().0, host);
    }
    for map in ["", "listener.security.protocol.map=SSL:SSL"] {
        let error = load(&format!("listeners=SSL://:1,CONTROLLER://:2 {map}")).unwrap_err();
        assert!(
            error.contains("no entry for listener CONTROLLER"),
            "{error}"
        );
    }
}

#[test]
fn default_limits_fit_into_a_small_container() {
    let limits = |mebibytes: u64, set: &str| {
        let sources = Sources {
            overrides: vec![set.to_owned()],
            memory_bytes: Some(mebibytes << 20),
            ..Sources::default()
        };
        let config = ServerConfig::load(&sources).unwrap().config;
        ["ottla.state.bytes.max", "queued.max.request.bytes"]
            .map(|key| config.statics().value(key).unwrap().parse::<i64>().unwrap() >> 20)
    };
    assert_eq!(limits(512, "node.id=1"), [64, 128]);
    assert_eq!(limits(512, "queued.max.request.bytes=-1"), [64, -1]);
    assert_eq!(limits(65_536, "node.id=1"), [1024, 256]);
}
