//! Tests of the client side against the server side.

use tokio::net::{TcpListener, TcpStream};

use ottla_types::ScramUsers;

use crate::*;

fn sasl_peers(mechanism: &str, user: &str, password: &str) -> (ServerExchange, ClientSecurity) {
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule";
    let properties = Properties::from_iter([
        ("security.protocol", "sasl_plaintext"),
        ("sasl.enabled.mechanisms", mechanism),
        ("sasl.mechanism", mechanism),
        ("sasl.username", user),
        ("sasl.password", password),
        (
            "listener.name.a.plain.sasl.jaas.config",
            &format!("{module} required 'user_a,=2C'=hunter2;"),
        ),
        (
            "ottla.scram.initial.users",
            r#"SCRAM-SHA-512=[name="a,=2C",password=hunter2]"#,
        ),
    ]);
    let server = ListenerSecurity::new(&properties, "A", SecurityProtocol::SaslPlaintext).unwrap();
    let client = ClientSecurity::from_properties(&properties).unwrap();
    assert!(!format!("{properties:?}{server:?}{client:?}").contains("hunter2"));
    (
        server
            .sasl()
            .unwrap()
            .start(mechanism.parse().unwrap())
            .unwrap(),
        client,
    )
}

/// Runs an exchange, in which `edit` may change each of the client's messages.
async fn login(
    mechanism: &str,
    user: &str,
    password: &str,
    mut edit: impl FnMut(Vec<u8>) -> Vec<u8>,
) -> Result<Login, AuthError> {
    let (mut server, client) = sasl_peers(mechanism, user, password);
    let (mut client, mut message) = client.sasl().unwrap().start().await?;
    loop {
        match server.step(&edit(message), &ScramUsers::default())? {
            Step::Challenge(challenge) => message = client.step(&challenge)?.unwrap(),
            Step::Done(last, login) => {
                assert!(client.step(b"v=AAAA").is_err());
                assert_eq!(client.step(&last), Ok(None));
                return Ok(login);
            }
        }
    }
}

#[tokio::test]
async fn only_the_right_password_logs_in() {
    for mechanism in ["PLAIN", "SCRAM-SHA-512"] {
        let attempt = |user, password| login(mechanism, user, password, |message| message);
        assert_eq!(
            attempt("a,=2C", "hunter2").await.unwrap().principal.name(),
            "a,=2C"
        );
        let wrong = attempt("a,=2C", "hunter").await.unwrap_err();
        assert_eq!(
            attempt("b", "hunter2").await.unwrap_err().reason,
            wrong.reason
        );
    }
}

#[tokio::test]
async fn a_scram_login_fails_if_the_nonce_changes_during_the_exchange() {
    let extend_nonce = |message| {
        String::from_utf8(message)
            .unwrap()
            .replace(",p=", "0,p=")
            .into()
    };
    let error = login("SCRAM-SHA-512", "a,=2C", "hunter2", extend_nonce)
        .await
        .unwrap_err();
    assert!(error.reason.contains("nonce"), "{error}");
}

#[tokio::test]
async fn a_client_checks_the_issuer_and_the_host_name() {
    let [ours, other] = ["ours", "other"].map(|name| CertificateAuthority::new(name).unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    for (issuer, common_name, hosts, algorithm, pinned, expected) in [
        (&ours, "x", &["a.b.test"][..], "https", false, true),
        (&ours, "a.b.test", &[], "https", false, true),
        (&ours, "*.b.test", &[], "https", false, true),
        (&ours, "x", &[], "https", false, false),
        (&ours, "a.b.test", &["c.test"], "https", false, false),
        (&ours, "x", &["c.test"], "", false, true),
        (&other, "x", &["a.b.test"], "", false, false),
        (&other, "x", &["a.b.test"], "https", true, true),
        (&other, "x", &["c.test"], "https", true, false),
    ] {
        let IssuedCertificate {
            certificate_pem,
            key_pem,
        } = issuer.issue(common_name, hosts).unwrap();
        let trusted = if pinned {
            certificate_pem.clone()
        } else {
            ours.certificate_pem()
        };
        let properties = Properties::from_iter([
            ("security.protocol", "SSL"),
            ("ssl.endpoint.identification.algorithm", algorithm),
            ("ssl.key.pem", &key_pem),
            ("ssl.certificate.pem", &certificate_pem),
            ("ssl.ca.pem", &trusted),
        ]);
        let server = ListenerSecurity::new(&properties, "A", SecurityProtocol::Ssl).unwrap();
        let client = ClientSecurity::from_properties(&properties).unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        let accept = server.accept(listener.accept().await.unwrap().0);
        let (_, connected) = tokio::join!(accept, client.connect("a.b.test", socket));
        assert_eq!(
            connected.is_ok(),
            expected,
            "{common_name} {hosts:?} {algorithm} {pinned}"
        );
    }
}

const SECURITY: &str = "org.apache.kafka.common.security";

fn sasl_listener(settings: &[(&str, &str)]) -> Result<ListenerSecurity, SettingError> {
    let properties = Properties::from_iter(settings.iter().copied());
    ListenerSecurity::new(&properties, "A", SecurityProtocol::SaslPlaintext)
}

#[test]
fn a_jaas_line_without_a_mechanism_defines_no_users() {
    let entry = |user| format!("{SECURITY}.plain.PlainLoginModule required user_{user}=secret;");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("KafkaServer {{ {} }};", entry("file"))).unwrap();
    let line = entry("line");
    for (key, expected) in [
        ("sasl.jaas.config", "file"),
        ("listener.name.a.sasl.jaas.config", "file"),
        ("listener.name.a.plain.sasl.jaas.config", "line"),
    ] {
        let settings = [
            ("sasl.enabled.mechanisms", "PLAIN"),
            (key, &line),
            (JAAS_FILE, file.path().to_str().unwrap()),
        ];
        let listener = sasl_listener(&settings).unwrap();
        for user in ["file", "line"] {
            let sasl = listener.sasl().unwrap();
            let login = sasl.verify_password(user, "secret", &ScramUsers::default());
            assert_eq!(login.is_ok(), user == expected, "{key}: {user}");
        }
        let is_ignored = expected == "file";
        assert_eq!(listener.warnings().concat().contains(key), is_ignored);
        let without_file = sasl_listener(&settings[..2]).err();
        let remedy = "rename it to listener.name.a.plain.sasl.jaas.config";
        let is_refused = without_file.is_some_and(|error| error.reason.contains(remedy));
        assert_eq!(is_refused, is_ignored, "{key}");
    }
}

#[test]
fn jaas_and_pem_files_may_have_a_byte_order_mark() {
    let jaas = format!(
        "KafkaServer {{\r\n{SECURITY}.plain.PlainLoginModule required user_a=\"\u{e9}\";\r\n}};"
    );
    let key = CertificateAuthority::generate_key_pem().unwrap();
    let pem = CertificateAuthority::with_key("ca", &key)
        .unwrap()
        .certificate_pem();
    let utf8 = |text: &str| format!("\u{feff}{text}").into_bytes();
    let utf16 = |text: &str| {
        let units = [0xfeff].into_iter().chain(text.encode_utf16());
        Vec::from_iter(units.flat_map(u16::to_le_bytes))
    };
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    for encode in [utf8, utf16] {
        std::fs::write(path, encode(&jaas)).unwrap();
        let settings = [("sasl.enabled.mechanisms", "PLAIN"), (JAAS_FILE, path)];
        let listener = sasl_listener(&settings).unwrap();
        let sasl = listener.sasl().unwrap();
        let login = sasl.verify_password("a", "\u{e9}", &ScramUsers::default());
        assert!(login.is_ok());

        std::fs::write(path, encode(&pem)).unwrap();
        let settings = [("security.protocol", "SSL"), ("ssl.ca.location", path)];
        ClientSecurity::from_properties(&Properties::from_iter(settings)).unwrap();
    }
}

#[test]
fn the_scram_login_module_defines_no_users_of_plain() {
    let line = format!("{SECURITY}.scram.ScramLoginModule required user_a=secret;");
    let refused = sasl_listener(&[
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("listener.name.a.plain.sasl.jaas.config", &line),
    ]);
    assert!(refused.unwrap_err().reason.contains("PlainLoginModule"));
}

#[test]
fn oauth_needs_an_issuer_and_an_audience_unless_any_is_allowed() {
    for (claim, other) in [("issuer", "audience"), ("audience", "issuer")] {
        let expected = format!("sasl.oauthbearer.expected.{claim}");
        let unverified = format!("sasl.oauthbearer.allow.unverified.{claim}");
        let with = |key: &str, value: &str| {
            sasl_listener(&[
                ("sasl.enabled.mechanisms", "OAUTHBEARER"),
                ("sasl.oauthbearer.jwks.endpoint.url", "file:/keys"),
                (&format!("sasl.oauthbearer.expected.{other}"), "a"),
                (key, value),
            ])
        };
        for (key, value) in [("a", "b"), (&expected, ""), (&unverified, "false")] {
            let error = with(key, value).unwrap_err();
            assert!(error.key.ends_with(&expected), "{error}");
            assert!(error.reason.contains(&unverified), "{error}");
        }
        with(&expected, "a").unwrap();
        with(&unverified, "true").unwrap();
    }
}
