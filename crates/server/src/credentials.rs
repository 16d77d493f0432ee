//! Generates the certificates, passwords and settings of a secured development cluster.
//!
//! The authority and the passwords are kept across runs, because the cluster metadata and the
//! clients depend on them. Each run issues a new node certificate, which running nodes reload.

use std::{
    fs::{self, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use ottla_security::{CertificateAuthority, scram::random_text};

use crate::security::SCRAM_MODULE;

const AUTHORITY: &str = "Ottla development CA";

/// The contents of the generated properties files. All of them contain passwords.
pub struct DevCredentials {
    /// `server.properties`: the security settings of every node.
    pub server: String,
    /// `client.properties`: the settings of the super user `admin`, for `ottla` and Java clients.
    pub java: String,
    /// `librdkafka.properties`: the same settings for librdkafka and kcat.
    pub librdkafka: String,
}

impl DevCredentials {
    /// Writes the files to `directory`. `listeners` get SASL_SSL and `CONTROLLER` gets mutual TLS.
    /// The node certificate is valid for `hosts` and for loopback.
    ///
    /// # Errors
    /// A file cannot be read or written, or a host name is invalid.
    pub fn generate(
        directory: &Path,
        listeners: &[String],
        hosts: &[String],
    ) -> io::Result<DevCredentials> {
        fs::create_dir_all(directory)?;
        let directory = directory.canonicalize()?;
        let key = read_or_create(
            &directory.join("ca.key"),
            CertificateAuthority::generate_key_pem()?,
        )?;
        let authority = CertificateAuthority::with_key(AUTHORITY, &key)?;
        let ca = authority.certificate_pem();
        let hosts: Vec<&str> = hosts
            .iter()
            .map(String::as_str)
            .chain(["localhost", "127.0.0.1", "::1"])
            .collect();
        let issued = authority.issue("node", &hosts)?;
        let admin = read_or_create(&directory.join("admin.password"), random_text())?;
        let node = read_or_create(&directory.join("node.password"), random_text())?;
        let path = directory.display().to_string();
        let client = "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512";
        let credentials = DevCredentials {
            server: server_settings(&path.replace('\\', "\\\\"), listeners, &admin, &node),
            java: format!(
                "{client}
sasl.jaas.config={SCRAM_MODULE} required username=\"admin\" password=\"{admin}\";
ssl.truststore.type=PEM
ssl.truststore.certificates={}
",
                ca.trim().replace('\n', "\\n\\\n  ")
            ),
            librdkafka: format!(
                "{client}\nsasl.username=admin\nsasl.password={admin}\nssl.ca.location={path}/ca.pem\n"
            ),
        };
        for (name, text) in [
            ("ca.pem", &ca),
            ("node.pem", &(issued.key_pem + &issued.certificate_pem)),
            ("server.properties", &credentials.server),
            ("client.properties", &credentials.java),
            ("librdkafka.properties", &credentials.librdkafka),
        ] {
            write(&directory.join(name), text)?;
        }
        Ok(credentials)
    }
}

fn server_settings(directory: &str, listeners: &[String], admin: &str, node: &str) -> String {
    let protocols: Vec<String> = listeners
        .iter()
        .map(|name| format!("{name}:SASL_SSL"))
        .collect();
    let mut settings = format!(
        "listener.security.protocol.map=CONTROLLER:SSL,{}
ottla.http.security.listener.name={}
ottla.http.metrics.public=true
ssl.keystore.type=PEM
ssl.keystore.location={directory}/node.pem
ssl.truststore.type=PEM
ssl.truststore.location={directory}/ca.pem
listener.name.controller.ssl.client.auth=required
sasl.enabled.mechanisms=SCRAM-SHA-512,SCRAM-SHA-256
sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512
ottla.scram.initial.users=SCRAM-SHA-512=[name=admin,password={admin}],\
SCRAM-SHA-512=[name=node,password={node}]
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:admin;User:node;User:CN=node
",
        protocols.join(","),
        listeners.first().map_or("", String::as_str)
    );
    for name in listeners {
        settings += &format!(
            "listener.name.{}.scram-sha-512.sasl.jaas.config=\
             {SCRAM_MODULE} required username=\"node\" password=\"{node}\";\n",
            name.to_ascii_lowercase()
        );
    }
    settings
}

fn read_or_create(path: &Path, initial: String) -> io::Result<String> {
    if !path.try_exists()? {
        write(path, &initial)?;
    }
    Ok(fs::read_to_string(path)?.trim().to_owned())
}

/// Atomically replaces a file, which only its owner can read.
fn write(path: &Path, text: &str) -> io::Result<()> {
    let temporary = path.with_extension(random_text());
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&temporary)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(temporary, path)
}
