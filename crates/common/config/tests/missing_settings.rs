//! A missing setting opens nothing, and a line without effect admits nobody.

use ottla_config::{ConfigFile, Listeners, ServerConfig, Site, Sources};

fn load_file(site: Site, name: &str, text: &str) -> Result<ServerConfig, String> {
    let file = ConfigFile {
        name: name.to_owned(),
        text: text.to_owned(),
    };
    let sources = Sources {
        file: Some(file),
        hostname: "here".to_owned(),
        site,
        ..Sources::default()
    };
    let loaded = ServerConfig::load(&sources).map_err(|errors| errors.to_string())?;
    Ok(loaded.config)
}

/// Loads whitespace-separated settings.
fn load(site: Site, settings: &str) -> Result<ServerConfig, String> {
    let text = format!("num.partitions=1 {settings}").replace(' ', "\n");
    load_file(site, "f", &text)
}

/// Returns the hosts that the Kafka, controller, HTTP and registry ports bind, with `*` for all.
fn hosts(listeners: &Listeners) -> String {
    let kafka = listeners.clients.iter().chain(&listeners.controllers);
    let http = listeners.http.iter().chain(&listeners.registry);
    let hosts = kafka
        .map(|listener| listener.host.as_str())
        .chain(http.map(|(host, _)| host.as_str()));
    Vec::from_iter(hosts.map(|host| if host.is_empty() { "*" } else { host })).join(" ")
}

#[test]
fn outside_the_image_a_node_without_addresses_binds_only_loopback() {
    const LOOPBACK: &str = "localhost 127.0.0.1 localhost";
    const ALL: &str = "* 127.0.0.1 *";
    for (site, settings, expected) in [
        (Site::System, "", LOOPBACK),
        (Site::User("/home/a".into()), "", LOOPBACK),
        (Site::System, "zookeeper.connect=z port=1", LOOPBACK),
        (
            Site::System,
            "http.listener=:1 ottla.schema.registry.listener=:2",
            "localhost 127.0.0.1 localhost localhost",
        ),
        (
            Site::System,
            "http.listener=0.0.0.0:1",
            "localhost 127.0.0.1 0.0.0.0",
        ),
        (Site::System, "listeners=PLAINTEXT://:9092", ALL),
        (Site::System, "advertised.listeners=PLAINTEXT://a:9092", ALL),
        (
            Site::System,
            "zookeeper.connect=z advertised.host.name=a",
            ALL,
        ),
        (Site::Image, "", ALL),
    ] {
        let config = load(site, settings).unwrap();
        assert_eq!(hosts(&config.listeners), expected, "{settings}");
        let is_named = settings.starts_with("listeners=");
        assert_eq!(config.listeners.are_implied, !is_named, "{settings}");
    }
}

#[test]
fn the_default_log_directory_is_persistent() {
    let user = |home: &str| Site::User(home.into());
    for (site, settings, expected) in [
        (Site::System, "", "/var/lib/ottla"),
        (user("/home/a"), "", "/home/a/.local/share/ottla"),
        (user("/home/a"), "log.dirs=", "/home/a/.local/share/ottla"),
        (user("/home/a"), "log.dir=/d", "/d"),
        (user("/home/a,b"), "log.dirs=/d", "/d"),
    ] {
        assert_eq!(&load(site, settings).unwrap().log_dir, expected);
    }
    let error = load(user("/home/a,b"), "").unwrap_err();
    assert!(error.starts_with("log.dirs: must be set"), "{error}");
}

#[test]
fn a_named_file_that_sets_nothing_is_an_error() {
    for text in ["", " \n# a=b\n", "\0\0\0\0", "Not Found", "log.dirs=\n"] {
        for (site, name) in [
            (Site::System, "/etc/kafka/server.properties"),
            (Site::Image, "/etc/ottla/server.properties"),
        ] {
            let error = load_file(site, name, text).unwrap_err();
            assert!(error.contains("sets nothing"), "{text:?}: {error}");
        }
    }
    for placeholder in ["/etc/kafka/kafka.properties", "../config/server.properties"] {
        load_file(Site::Image, placeholder, "").unwrap();
    }
}

#[test]
fn super_users_need_an_authorizer() {
    for authorizer in ["", "authorizer.class.name="] {
        let error = load(Site::System, &format!("super.users=User:a {authorizer}")).unwrap_err();
        assert!(error.contains("Set authorizer.class.name="), "{error}");
    }
    load(Site::System, "super.users=").unwrap();
}

#[test]
fn a_listeners_key_without_effect_does_not_reach_the_listener() {
    let prefix = "listener.name.sasl_ssl.";
    for (key, has_effect) in [
        ("ssl.truststore.location", true),
        ("plain.sasl.jaas.config", true),
        ("ssl.ca.location", false),
        ("java.security.auth.login.config", false),
        ("ottla.scram.initial.users", false),
        ("scram-sha-256.ottla.scram.initial.users", false),
    ] {
        let key = format!("{prefix}{key}");
        let config = load(Site::System, &format!("listeners=SASL_SSL://:1 {key}=a")).unwrap();
        for properties in [
            config.security_properties(),
            config.tls_properties(&Default::default()),
        ] {
            assert_eq!(properties.get(&key).is_some(), has_effect, "{key}");
        }
    }
}

#[test]
fn a_misspelt_retention_is_an_error() {
    let error = load(Site::Image, "log.retension.ms=-1").unwrap_err();
    assert!(error.contains("could lose records") && error.contains("log.retention.ms"));
}
