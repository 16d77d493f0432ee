//! What the security variables of bitnami/kafka 4.0, apache/kafka 4.0 and cp-kafka 7.9 become.
//!
//! The expected values are from the start scripts of those images.

use ottla_config::{ConfigFile, RequestedUse, ServerConfig, Site, Sources, client_properties};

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
        site: Site::Image,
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
        SSL_CLIENT_AUTH=none         => ssl.client.auth=required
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
        ALLOW_EVERYONE_IF_NO_ACL_FOUND=true    => no allow.everyone
        SUPER_USERS=User:a                     => no super.users
        SUPER_USERS=User:a CFG_SUPER_USERS=User:b => super.users=User:b
        LISTENER_NAME_OUT_SSL_CLIENT_AUTH=none => no listener.name.out
        LISTENERS=PLAINTEXT://:1               => listeners=OUT…
        SSL_KEYSTORE_FILENAME=k                => no /etc/kafka/secrets
        NUM_PARTITIONS=3                       => num.partitions=3";
    check(BITNAMI, "SSL", authorizer, table);
    let shared = format!(
        "{} OPTS=-Djava.security.auth.login.config=/j",
        &authorizer[4..]
    );
    let table = "
        CFG_ALLOW_EVERYONE_IF_NO_ACL_FOUND=true => no allow.everyone
        CFG_SUPER_USERS=User:a                  => no super.users
        CLIENT_PASSWORDS=p                      => no sasl.jaas.config
        CLIENT_PASSWORDS=p INTER_BROKER_PASSWORD=p CONTROLLER_PASSWORD=c => no user_
        TLS_CLIENT_AUTH=none                    => no ssl.client.auth
        CFG_LOG_DIRS=/data                      => log.dirs=/data";
    check(APACHE_OR_CONFLUENT, "SASL_SSL", &shared, table);
}

#[test]
fn a_line_of_another_image_stops_the_node_if_ignoring_it_could_admit_clients() {
    let table = "
        CFG_AUTHORIZER_CLASS_NAME=a          => error: …KAFKA_CFG_AUTHORIZER_CLASS_NAME…could admit more…
        CFG_AUTHORIZER_CLASS_NAME=a CLIENT_PASSWORDS_FILE=/gone => error: …KAFKA_CFG_AUTHORIZER_CLASS_NAME…
        CFG_SSL_CLIENT_AUTH=required         => error: …KAFKA_CFG_SSL_CLIENT_AUTH…
        CFG_SSL_TRUSTSTORE_LOCATION=/t       => error: …KAFKA_CFG_SSL_TRUSTSTORE_LOCATION…
        CFG_SSL_PRINCIPAL_MAPPING_RULES=RULE:a/b/ => error: …KAFKA_CFG_SSL_PRINCIPAL_MAPPING_RULES…
        TLS_OUT_CLIENT_AUTH=required SSL_CLIENT_AUTH=required => error: …KAFKA_TLS_OUT_CLIENT_AUTH…
        CLIENT_USERS=a                       => error: ssl.client.auth…KAFKA_CLIENT_USERS…
        CFG_PROCESS_ROLES=broker,controller  => error: …lines for both…";
    check(APACHE_OR_CONFLUENT, "SSL", "", table);
    let row = "AUTHORIZER_CLASS_NAME=a => error: …KAFKA_AUTHORIZER_CLASS_NAME…Bitnami's image…";
    check(BITNAMI, "PLAINTEXT", "", row);
}

#[test]
fn another_images_advertised_listeners_do_not_replace_a_secured_listener() {
    let variables = [
        ("KAFKA_ZOOKEEPER_CONNECT", "z"),
        ("KAFKA_ADVERTISED_LISTENERS", "SSL://a:9092"),
        ("KAFKA_CFG_ADVERTISED_LISTENERS", "PLAINTEXT://a:9092"),
    ];
    let environment = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let seen = outcome(&Sources {
        environment: environment.into(),
        ..Sources::default()
    });
    assert!(seen.contains("\nlisteners=SSL://:9092"), "{seen}");
}

#[test]
fn a_set_up_without_security_reads_the_lines_of_all_images() {
    let table = "
        CFG_LISTENERS=OUT://:7,INNER://:2,RAFT://:3 => listeners=OUT://:7…
        CFG_PROCESS_ROLES=broker,controller CFG_SUPER_USERS=User:a => super.users=User:a";
    check(APACHE_OR_CONFLUENT, "PLAINTEXT", "", table);
}

#[test]
fn a_tls_setting_that_only_java_enforces_stops_the_node() {
    let table = "
        OPTS=-Dcom.sun.net.ssl.checkRevocation=true => error: …checkRevocation…KAFKA_OPTS…
        HEAP_OPTS=-Djavax.net.ssl.trustStore=/t     => error: …KAFKA_HEAP_OPTS…
        OPTS=-Djavax.net.ssl.trustStore=/t SSL_TRUSTSTORE_LOCATION=/u => ssl.truststore.location=/u
        EXTRA_FLAGS=--override=super.users=User:a   => error: …KAFKA_EXTRA_FLAGS…
        SSL_TRUSTMANAGER_ALGORITHM=Own              => error: …KAFKA_SSL_TRUSTMANAGER_ALGORITHM…";
    check(APACHE_OR_CONFLUENT, "SSL", "", table);
    let row = "OPTS=-Dcom.sun.net.ssl.checkRevocation=true => no checkRevocation";
    check(APACHE_OR_CONFLUENT, "PLAINTEXT", "", row);
}

#[test]
fn a_secured_file_applies_where_its_image_would_read_it() {
    const SECURED: &str = "listeners=SSL://:1\nssl.client.auth=required";
    const DEFAULT: &str = "/etc/kafka/docker/server.properties";
    let with_files = |mut sources: Sources, files: &[(&str, &str)]| {
        let files = files.iter().map(|(name, text)| ConfigFile {
            name: (*name).to_owned(),
            text: (*text).to_owned(),
        });
        sources.mounted_files = files.collect();
        outcome(&sources)
    };
    let alone = |files: &[(&str, &str)]| {
        with_files(
            Sources {
                hostname: "a".to_owned(),
                ..Sources::default()
            },
            files,
        )
    };
    assert!(alone(&[(DEFAULT, SECURED)]).contains("ssl.client.auth=required"));
    let open = (
        "/opt/kafka/config/server.properties",
        "listeners=PLAINTEXT://:1",
    );
    assert!(alone(&[open, (DEFAULT, SECURED)]).contains("listeners=SSL://:1"));
    let both = [
        ("/mnt/shared/config/server.properties", open.1),
        ("/bitnami/kafka/config/server.properties", SECURED),
    ];
    assert!(alone(&both).contains("lines for both"));

    let beside_bitnami = with_files(
        sources(BITNAMI, "PLAINTEXT", ""),
        &[(DEFAULT, &format!("process.roles=broker\n{SECURED}"))],
    );
    assert!(
        beside_bitnami.contains("lines for both"),
        "{beside_bitnami}"
    );

    let node = || sources(APACHE_OR_CONFLUENT, "SSL", "");
    assert!(!with_files(node(), &[(DEFAULT, SECURED)]).contains("ssl.client.auth"));
    let seen = with_files(node(), &[(open.0, SECURED)]);
    assert!(
        seen.contains("server.properties line 2") && seen.starts_with("error"),
        "{seen}"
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
            mounted_files: vec![ConfigFile {
                name: "/bitnami/kafka/config/server.properties".to_owned(),
                text:
                    "listeners=SSL://:1\ninter.broker.listener.name=SSL\nssl.client.auth=required"
                        .to_owned(),
            }],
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
        assert_eq!(seen, beside_file("PATH", "/bin"), "{name}");
    }
    let seen = beside_file("KAFKA_CFG_AUTHORIZER_CLASS_NAME", "a");
    assert!(
        seen.contains("with /bitnami/kafka/config/server.properties, which"),
        "{seen}"
    );
}

#[test]
fn keystore_variables_of_the_apache_and_confluent_images_work_with_kafkas_defaults() {
    let table = "
        => no ssl.client.auth
        => ssl.keystore.location=/etc/kafka/secrets/k
        SSL_TRUSTSTORE_FILENAME=t => ssl.truststore.location=/etc/kafka/secrets/t
        SSL_KEY_CREDENTIALS=none  => error: …KAFKA_SSL_KEY_CREDENTIALS…
        SSL_CLIENT_AUTH=required CFG_SSL_CLIENT_AUTH=none => ssl.client.auth=required
        SSL_TRUSTSTORE_FILENAME=t SSL_TRUSTSTORE_LOCATION=/u => error: …remove one of them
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
