//! What the security variables of bitnami/kafka 4.0, apache/kafka 4.0 and cp-kafka 7.9 become.
//!
//! The expected values are from the start scripts of those images.

use ottla_config::{ConfigFile, RequestedUse, ServerConfig, Sources, client_properties};

/// The config of one node of three. Listener `OUT` is for clients, `INNER` for brokers and `RAFT`
/// for controllers.
const NODE: &str = "PROCESS_ROLES=broker,controller NODE_ID=1 CONTROLLER_LISTENER_NAMES=RAFT \
    CONTROLLER_QUORUM_VOTERS=1@a:3,2@b:3,3@c:3 LISTENERS=OUT://:1,INNER://:2,RAFT://:3 \
    INTER_BROKER_LISTENER_NAME=INNER SASL_MECHANISM_INTER_BROKER_PROTOCOL=PLAIN \
    SASL_MECHANISM_CONTROLLER_PROTOCOL=PLAIN";
const BITNAMI: &str = "KAFKA_CFG_";
const APACHE_OR_CONFLUENT: &str = "KAFKA_";

/// `variables` are given without their prefix `KAFKA_`. All listeners use `protocol`.
fn sources(image: &str, protocol: &str, variables: &str) -> Sources {
    let node = format!(
        "{NODE} LISTENER_SECURITY_PROTOCOL_MAP=OUT:{protocol},INNER:{protocol},RAFT:{protocol}"
    );
    let mut environment = std::collections::BTreeMap::new();
    for (prefix, lines) in [(image, node.as_str()), ("KAFKA_", variables)] {
        for (name, value) in lines
            .split_whitespace()
            .filter_map(|line| line.split_once('='))
        {
            environment.insert(format!("{prefix}{name}"), value.to_owned());
        }
    }
    Sources {
        environment: environment.into_iter().collect(),
        hostname: "a".to_owned(),
        ..Sources::default()
    }
}

/// Returns a line `key=value` for each setting, or `error: …`.
fn outcome(sources: &Sources) -> String {
    match ServerConfig::load(sources) {
        Ok(loaded) => {
            let settings = loaded.config.statics().iter();
            let lines = settings.map(|(key, setting)| format!("{key}={}", setting.value));
            Vec::from_iter(lines).join("\n")
        }
        Err(errors) => format!("error: {errors}"),
    }
}

/// Each row is `VARIABLES => LINE`, in which `…` is any text, or `VARIABLES => no TEXT`.
fn check(image: &str, protocol: &str, shared: &str, table: &str) {
    for (variables, expected) in table.lines().filter_map(|row| row.split_once("=> ")) {
        let seen = outcome(&sources(image, protocol, &format!("{shared} {variables}")));
        let pattern = format!("(?m)^{}$", regex::escape(expected).replace('…', ".*"));
        let holds = match expected.strip_prefix("no ") {
            Some(text) => !seen.starts_with("error") && !seen.contains(text),
            None => regex::Regex::new(&pattern).is_ok_and(|pattern| pattern.is_match(&seen)),
        };
        assert!(holds, "{variables}: expected {expected} in\n{seen}");
    }
}

#[test]
fn bitnami_requires_client_certificates_unless_told_otherwise() {
    let table = "
                                     => ssl.client.auth=required
        TLS_CLIENT_AUTH=             => ssl.client.auth=required
        TLS_CLIENT_AUTH=none         => ssl.client.auth=none
        CFG_SSL_CLIENT_AUTH=none     => ssl.client.auth=none
        TLS_OUT_CLIENT_AUTH=none     => listener.name.out.ssl.client.auth=none
        SSL_CLIENT_AUTH=none         => error: …KAFKA_SSL_CLIENT_AUTH…KAFKA_TLS_CLIENT_AUTH…
        TLS_CLIENT_AUTH=true         => error: …KAFKA_TLS_CLIENT_AUTH…
        TLS_OTU_CLIENT_AUTH=required => error: …KAFKA_TLS_OTU_CLIENT_AUTH…
        TLS_TYPE=P12                 => error: …KAFKA_TLS_TYPE…
        TLS_TRUSTSTORE_FILE=/t       => ssl.truststore.location=/t
        CERTIFICATE_PASSWORD=p       => ssl.keystore.password=p
        CERTIFICATE_PASSWORD_FILE=/n => error: …KAFKA_CERTIFICATE_PASSWORD_FILE…";
    check(BITNAMI, "SSL", "", table);
    let row = "TLS_OUT_CLIENT_AUTH=required => error: …that listener has no TLS";
    check(BITNAMI, "PLAINTEXT", "", row);
}

#[test]
fn a_variable_that_the_original_kafka_image_ignores_grants_no_access() {
    let authorizer =
        "CFG_AUTHORIZER_CLASS_NAME=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let table = "
        ALLOW_EVERYONE_IF_NO_ACL_FOUND=true    => error: …begin it with KAFKA_CFG_, or remove it
        ALLOW_EVERYONE_IF_NO_ACL_FOUND=false   => allow.everyone.if.no.acl.found=false
        SUPER_USERS=User:a                     => error: …KAFKA_SUPER_USERS…
        LISTENER_NAME_OUT_SSL_CLIENT_AUTH=none => error: …KAFKA_LISTENER_NAME_OUT_SSL_CLIENT_AUTH…";
    check(BITNAMI, "SSL", authorizer, table);
    let row = "CLIENT_PASSWORDS=p => error: …KAFKA_CLIENT_PASSWORDS…KAFKA_OPTS…";
    check(
        APACHE_OR_CONFLUENT,
        "SASL_SSL",
        "OPTS=-Djava.security.auth.login.config=/j",
        row,
    );
}

#[test]
fn bitnami_users_have_no_default_password_and_no_login_on_the_controller() {
    let users = "CLIENT_USERS=a CLIENT_PASSWORDS=p INTER_BROKER_PASSWORD=i CONTROLLER_PASSWORD=c";
    let table = r#"
        => listener.name.out.plain.…Module required "user_a"="p";
        => listener.name.inner.plain.… username="user" password="i" "user_user"="i" "user_a"="p";
        => listener.name.raft.plain.… password="c" "user_controller_user"="c";
        => listener.name.raft.sasl.enabled.mechanisms=PLAIN
        => sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512
        => ottla.scram.initial.users=SCRAM-SHA-256=[name="a",password="p"],SCRAM-SHA-512=[name="a",password="p"]
        CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL=SCRAM-SHA-512 => ottla.scram.…[name="user",password="i"]
        CFG_SASL_ENABLED_MECHANISMS=PLAIN => sasl.enabled.mechanisms=PLAIN
        BROKER_USER=b BROKER_PASSWORD=q => listener.name.out.plain.…Module required "user_b"="q";
        TLS_OUT_CLIENT_AUTH=required    => listener.name.out.ssl.client.auth=required
        CLIENT_USERS= CLIENT_PASSWORDS= => error: KAFKA_CLIENT_PASSWORDS: must be set…
        CLIENT_USERS=user               => error: KAFKA_INTER_BROKER_USER: user is also a client…
        CLIENT_USERS=a,b                => error: KAFKA_CLIENT_PASSWORDS: needs one password…
        CLIENT_PASSWORDS=p"q            => error: KAFKA_CLIENT_PASSWORDS: mount a JAAS file…
        INTER_BROKER_PASSWORD=          => error: KAFKA_INTER_BROKER_PASSWORD: must be set…
        CONTROLLER_PASSWORD=            => error: KAFKA_CONTROLLER_PASSWORD: must be set…
        CONTROLLER_PASSWORD= CFG_CONTROLLER_QUORUM_VOTERS=1@a:3 => no bitnami
        OPTS=-Djava.security.auth.login.config=/opt/bitnami/kafka/config/kafka_jaas.conf => no kafka_jaas"#;
    check(BITNAMI, "SASL_SSL", users, table);
}

#[test]
fn keystores_and_jaas_files_are_found_in_bitnamis_mount_directory() {
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str| std::fs::write(directory.path().join(name), "p\n").unwrap();
    std::fs::create_dir(directory.path().join("certs")).unwrap();
    for name in [
        "keystore.jks",
        "keystore.key",
        "keystore.pem",
        "truststore.jks",
        "truststore.pem",
    ] {
        write(&format!("certs/kafka.{name}"));
    }
    write("kafka_jaas.conf");
    let path = directory.path().display();
    let mounted =
        format!("MOUNTED_CONF_DIR={path} CERTIFICATE_PASSWORD_FILE={path}/kafka_jaas.conf");
    let table = "
        => ssl.keystore.location=…/certs/kafka.keystore.jks
        => ssl.truststore.location=…/certs/kafka.truststore.jks
        => ssl.key.password=p
        => java.security.auth.login.config=…/kafka_jaas.conf
        CLIENT_PASSWORDS=p => no sasl.jaas.config
        TLS_TYPE=PEM => ssl.keystore.location=…/certs/kafka.keystore.key
        TLS_TYPE=PEM => ssl.certificate.location=…/certs/kafka.keystore.pem
        CFG_SSL_TRUSTSTORE_LOCATION=/own => ssl.truststore.location=/own";
    check(BITNAMI, "SASL_SSL", &mounted, table);
    write("server.properties");
    check(
        BITNAMI,
        "SSL",
        &mounted,
        "=> error: …KAFKA_MOUNTED_CONF_DIR…",
    );
}

#[test]
fn a_variable_cannot_weaken_the_security_of_a_mounted_bitnami_config_file() {
    let beside_file = |name: &str, value: &str| {
        outcome(&Sources {
            file: Some(ConfigFile {
                name: "/bitnami/kafka/config/server.properties".to_owned(),
                text:
                    "listeners=SSL://:1\ninter.broker.listener.name=SSL\nssl.client.auth=required"
                        .to_owned(),
            }),
            environment: vec![(name.to_owned(), value.to_owned())],
            hostname: "a".to_owned(),
            ..Sources::default()
        })
    };
    for (name, value) in [
        ("KAFKA_CFG_SSL_CLIENT_AUTH", "none"),
        ("KAFKA_TLS_CLIENT_AUTH", "none"),
        ("KAFKA_TLS_SSL_CLIENT_AUTH", "none"),
        ("KAFKA_CFG_LISTENER_NAME_SSL_SSL_CLIENT_AUTH", "none"),
        ("KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP", "SSL:PLAINTEXT"),
        ("KAFKA_CFG_SUPER_USERS", "User:a"),
        ("KAFKA_CLIENT_PASSWORDS", "p"),
    ] {
        let seen = beside_file(name, value);
        assert!(
            seen.contains(name) && seen.contains("server.properties"),
            "{name}: {seen}"
        );
    }
    let seen = beside_file("KAFKA_CFG_SSL_CLIENT_AUTH", "none");
    assert!(seen.contains("server.properties line 3"), "{seen}");
    let seen = beside_file("KAFKA_CFG_SSL_CLIENT_AUTH", "required");
    assert!(!seen.starts_with("error"), "{seen}");
}

#[test]
fn keystore_variables_of_the_apache_and_confluent_images_work_with_kafkas_defaults() {
    let table = "
        => no ssl.client.auth
        => ssl.keystore.location=/etc/kafka/secrets/k
        SSL_TRUSTSTORE_FILENAME=t => ssl.truststore.location=/etc/kafka/secrets/t
        SSL_KEY_CREDENTIALS=none  => error: …KAFKA_SSL_KEY_CREDENTIALS…
        SSL_CLIENT_AUTH=required CFG_SSL_CLIENT_AUTH=none => error: …remove one of them
        SSL_CLIENT_AUTHENTICATION=required     => error: …KAFKA_SSL_CLIENT_AUTHENTICATION…
        SSL_CRL_LOCATION=/c                    => error: …KAFKA_SSL_CRL_LOCATION…
        LISTENER_NAME_OUT_SSL_NEED_CLIENT=true => error: …KAFKA_LISTENER_NAME_OUT_SSL_NEED_CLIENT…
        SECURITY_PROTOCOL=SSL                  => no security.protocol=";
    check(APACHE_OR_CONFLUENT, "SSL", "SSL_KEYSTORE_FILENAME=k", table);
}

#[test]
fn a_client_rejects_security_keys_that_it_would_ignore() {
    let accepts = |key: &str| client_properties(&format!("{key}=x"), &[]).is_ok();
    for key in [
        "securty.protocol",
        "ssl.trustore.location",
        "sasl.user",
        "ssl.crl.location",
        "controller.ssl.ca",
    ] {
        assert!(!accepts(key), "{key}");
    }
    for key in [
        "sasl.username",
        "ssl.protocol",
        "ssl.client.auth",
        "controller.sasl.mechanism",
        "linger.ms",
    ] {
        assert!(accepts(key), "{key}");
    }
}

#[test]
fn a_request_may_name_only_the_files_and_urls_that_the_node_allows() {
    let variables = "SSL_KEYSTORE_LOCATION=/own/k OTTLA_REQUEST_ALLOWED_DIRECTORIES=/shared \
        OTTLA_REQUEST_ALLOWED_TOKEN_URLS=https://id/token";
    let config = ServerConfig::load(&sources(APACHE_OR_CONFLUENT, "SSL", variables))
        .unwrap()
        .config;
    let allows = |line: &str, purpose| {
        config
            .check_requested(&client_properties(line, &[]).unwrap(), purpose)
            .is_ok()
    };
    for (line, is_allowed) in [
        ("ssl.ca.location=/shared/a/ca.pem", true),
        ("ssl.ca.location=/shared/../own/k", false),
        ("ssl.ca.location=/shared2/ca.pem", false),
        ("controller.ssl.keystore.location=/own/k", false),
        ("java.security.auth.login.config=/own/jaas", false),
        (
            "sasl.jaas.config=a required ssl.keystore.location=\"/own/k\";",
            false,
        ),
        ("sasl.oauthbearer.token.endpoint.url=https://id/token", true),
        (
            "sasl.oauthbearer.token.endpoint.url=https://id/token2",
            false,
        ),
        (
            "sasl.oauthbearer.token.endpoint.url=file:/shared/token",
            false,
        ),
    ] {
        assert_eq!(allows(line, RequestedUse::Client), is_allowed, "{line}");
    }
    assert!(allows(
        "ssl.keystore.location=/own/new",
        RequestedUse::Listener
    ));
    assert!(!allows(
        "ssl.keystore.location=/other/new",
        RequestedUse::Listener
    ));
}

#[test]
fn bitnami_users_without_a_sasl_listener_cause_a_warning() {
    let sources = sources(BITNAMI, "PLAINTEXT", "CLIENT_USERS=a CLIENT_PASSWORDS=p");
    let warnings = ServerConfig::load(&sources).unwrap().warnings;
    assert!(warnings.concat().contains("no listener uses SASL"));
}
