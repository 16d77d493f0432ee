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

use ottla_security::{
    CertificateAuthority,
    scram::{initial_user_entry, random_text},
};
use ottla_types::ScramMechanism;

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
    /// With `per_host`, each host also gets a subdirectory there, to be mounted in place of
    /// `directory`. That subdirectory has the host's own key, and neither the authority's key nor
    /// the admin's password.
    ///
    /// # Errors
    /// A file cannot be read or written, or a host name is invalid.
    pub fn generate(
        directory: &Path,
        listeners: &[String],
        hosts: &[String],
        per_host: Option<&Path>,
    ) -> io::Result<DevCredentials> {
        fs::create_dir_all(directory)?;
        let directory = directory.canonicalize()?;
        let key = read_or_create(
            &directory.join("ca.key"),
            CertificateAuthority::generate_key_pem()?,
        )?;
        let authority = CertificateAuthority::with_key(AUTHORITY, &key)?;
        let ca = authority.certificate_pem();
        let issue = |hosts: &[String]| {
            let hosts = hosts.iter().map(String::as_str);
            let hosts = Vec::from_iter(hosts.chain(["localhost", "127.0.0.1", "::1"]));
            let issued = authority.issue("node", &hosts)?;
            io::Result::Ok(issued.key_pem + &issued.certificate_pem)
        };
        let admin = read_or_create(&directory.join("admin.password"), random_text())?;
        let node = read_or_create(&directory.join("node.password"), random_text())?;
        let path = directory.display().to_string();
        let client = "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512";
        let escaped = path.replace('\\', "\\\\");
        let credentials = DevCredentials {
            server: server_settings(&escaped, listeners, &admin, &node),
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
            ("node.pem", &issue(hosts)?),
            ("server.properties", &credentials.server),
            ("client.properties", &credentials.java),
            ("librdkafka.properties", &credentials.librdkafka),
        ] {
            write(&directory.join(name), text)?;
        }
        let healthcheck = format!(
            "security.protocol=SSL\nssl.truststore.type=PEM\nssl.truststore.location={escaped}/ca.pem\n"
        );
        for (parent, host) in per_host.into_iter().cycle().zip(hosts) {
            fs::create_dir_all(parent.join(host))?;
            for (name, text) in [
                ("ca.pem", &ca),
                ("node.pem", &issue(std::slice::from_ref(host))?),
                ("server.properties", &credentials.server),
                ("healthcheck.properties", &healthcheck),
            ] {
                write(&parent.join(host).join(name), text)?;
            }
        }
        Ok(credentials)
    }
}

fn server_settings(directory: &str, listeners: &[String], admin: &str, node: &str) -> String {
    let protocols: Vec<String> = listeners
        .iter()
        .map(|name| format!("{name}:SASL_SSL"))
        .collect();
    let admin = initial_user_entry(ScramMechanism::Sha512, "admin", admin);
    let mut settings = format!(
        "listener.security.protocol.map=CONTROLLER:SSL,{}
ottla.http.security.listener.name={}
connections.max.reauth.ms=3600000
ssl.keystore.type=PEM
ssl.keystore.location={directory}/node.pem
ssl.truststore.type=PEM
ssl.truststore.location={directory}/ca.pem
listener.name.controller.ssl.client.auth=required
sasl.enabled.mechanisms=SCRAM-SHA-512,SCRAM-SHA-256
sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512
ottla.scram.initial.users={admin},SCRAM-SHA-512=[name=node,password={node}]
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
    Ok(ottla_text::read_file(path)?.trim().to_owned())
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
