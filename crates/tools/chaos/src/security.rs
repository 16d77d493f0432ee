//! Throwaway credentials for an application that uses TLS or SASL.
//!
//! The proxy terminates TLS, because it must read the requests. SASL passes through the proxy to
//! the nodes.

use std::{fs, path::Path, sync::Arc};

use ottla_client::{Admin, ScramMechanism};
use ottla_security::{CertificateAuthority, ListenerSecurity, Properties, SecurityProtocol};

use crate::{
    application::Environment,
    error::{Context, Result},
};

const USER: &str = "app";
const SCRAM_ITERATIONS: u16 = 4096;

pub(crate) struct Credentials {
    protocol: SecurityProtocol,
    password: String,
}

impl Credentials {
    pub(crate) fn new(protocol: SecurityProtocol) -> Credentials {
        Credentials {
            protocol,
            password: format!("{:032x}", rand::random::<u128>()),
        }
    }

    /// Returns the broker configs of the nodes' listener `SASL`.
    pub(crate) fn overrides(&self) -> [(String, String); 2] {
        let module = "org.apache.kafka.common.security.plain.PlainLoginModule";
        [
            (
                "sasl.enabled.mechanisms".to_owned(),
                "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512".to_owned(),
            ),
            (
                "listener.name.sasl.plain.sasl.jaas.config".to_owned(),
                format!("{module} required user_{USER}=\"{}\";", self.password),
            ),
        ]
    }

    /// Creates the user and the certificates that the protocol needs, and adds them to
    /// `environment`. Returns the TLS configuration for the proxy's listeners.
    pub(crate) async fn install(
        &self,
        admin: &Admin,
        directory: &Path,
        environment: &mut Environment,
    ) -> Result<Arc<ListenerSecurity>> {
        environment.insert("KAFKA_SECURITY_PROTOCOL", self.protocol.to_string());
        if self.protocol.uses_sasl() {
            for mechanism in [ScramMechanism::Sha256, ScramMechanism::Sha512] {
                admin
                    .set_scram_password(USER, mechanism, &self.password, SCRAM_ITERATIONS)
                    .await
                    .context("create the user")?;
            }
            environment.insert("KAFKA_SASL_USERNAME", USER.to_owned());
            environment.insert("KAFKA_SASL_PASSWORD", self.password.clone());
        }
        if !self.protocol.uses_tls() {
            return Ok(Arc::default());
        }
        let step = "create a certificate";
        let path = directory.join("ca.pem");
        let authority = CertificateAuthority::new("ottla chaos").context(step)?;
        let issued = authority
            .issue("localhost", &["localhost", "127.0.0.1"])
            .context(step)?;
        fs::write(&path, authority.certificate_pem()).context(step)?;
        environment.insert("KAFKA_SSL_CA_LOCATION", path.display().to_string());
        let properties = Properties::from_iter([
            ("ssl.keystore.type", "PEM".to_owned()),
            ("ssl.keystore.key", issued.key_pem),
            ("ssl.keystore.certificate.chain", issued.certificate_pem),
        ]);
        ListenerSecurity::new(&properties, "SSL", SecurityProtocol::Ssl)
            .map(Arc::new)
            .context(step)
    }
}
