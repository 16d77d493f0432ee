//! Tests new keystores and truststores with in-memory handshakes, before a node uses them for
//! connections to other nodes.
//!
//! The node plays both ends, assuming that its peers have either its old settings or its new ones.
//!
//! A test against the real peers would make a renewal depend on their being up, and on the order in
//! which they get their trust stores.

use std::{io, sync::Arc};

use rustls::{
    ClientConfig, ServerConfig,
    pki_types::{CertificateDer, UnixTime},
    server::danger::ClientCertVerifier as _,
};

use super::{
    config::{client_auth, client_config, explain, handshake, server_config},
    mapper::PrincipalMapper,
    stores,
    verify::ClientVerifier,
};
use crate::{
    error::SettingError, principal::Principal, properties::Properties, protocol::SecurityProtocol,
};

/// The TLS stores that a node currently uses on one listener, against which new stores are tested.
pub(crate) struct Trial {
    protocol: SecurityProtocol,
    /// The name under which the peers reach this node.
    host: String,
    in_use: Option<Node>,
}

/// The client and server TLS configurations of one node.
struct Node {
    client: ClientConfig,
    server: Arc<ServerConfig>,
    chain: Vec<CertificateDer<'static>>,
    trusted: Vec<CertificateDer<'static>>,
    /// The node's principal, if its certificate decides it.
    principal: Option<Principal>,
}

impl Trial {
    pub(crate) fn new(in_use: &Properties, protocol: SecurityProtocol, host: &str) -> Trial {
        Trial {
            protocol,
            host: host.to_owned(),
            in_use: Node::load(in_use, protocol).ok(),
        }
    }

    /// Returns the test for the time after these stores have come into use.
    pub(crate) fn with_stores(&self, properties: &Properties) -> Trial {
        Trial::new(properties, self.protocol, &self.host)
    }

    /// Checks changed store files. A certificate from a new CA is accepted if the truststore gains
    /// that CA at the same time, since the peers get the same truststore. New stores are rejected
    /// if they neither trust the old certificate nor are trusted by the old truststore.
    pub(crate) fn check(&self, properties: &Properties) -> Result<(), SettingError> {
        self.check_with(properties, |old, new| {
            let trusts = |node: &Node, other: &Node| {
                let mut client = node.client.clone();
                client.client_auth_cert_resolver =
                    Arc::clone(&other.client.client_auth_cert_resolver);
                handshake(client, Arc::clone(&other.server), &self.host)
            };
            trusts(new, old).or_else(|_| trusts(old, new))
        })
    }

    /// Checks a dynamic TLS change that applies only to this node. As in Kafka, the old and the new
    /// settings must complete a handshake in both directions (KIP-226).
    pub(crate) fn check_both_directions(
        &self,
        properties: &Properties,
    ) -> Result<(), SettingError> {
        self.check_with(properties, |old, new| {
            self.connect(new, old).and(self.connect(old, new))
        })
    }

    fn check_with(
        &self,
        properties: &Properties,
        fit_together: impl Fn(&Node, &Node) -> io::Result<()>,
    ) -> Result<(), SettingError> {
        let Some(old) = &self.in_use else {
            return Ok(());
        };
        // A broker's certificate for connecting to controllers may be valid only for client
        // authentication. It then cannot be tested in the server role.
        let serves = self.connect(old, old).is_ok();
        // If the current stores already fail, for example after expiry, accept any replacement.
        if !serves && old.verify_as_client().is_err() {
            return Ok(());
        }
        let rejected = |reason: String| {
            properties.error(
                "ssl.*",
                format!("the other brokers could no longer connect: {reason}"),
            )
        };
        let new = Node::load(properties, self.protocol)?;
        let handshakes = if serves {
            self.connect(&new, &new)
                .and_then(|()| fit_together(old, &new))
        } else {
            new.verify_as_client()
        };
        handshakes
            .map_err(|error| rejected(format!("a handshake fails with: {}", explain(error))))?;
        match new.principal {
            Some(principal)
                if old.principal.as_ref() != Some(&principal)
                    && !may_become(properties, &principal) =>
            {
                Err(rejected(format!(
                    "the new principal {principal} is not in super.users, and ssl.allow.dn.changes is false"
                )))
            }
            Some(_) | None => Ok(()),
        }
    }

    fn connect(&self, client: &Node, server: &Node) -> io::Result<()> {
        handshake(
            client.client.clone(),
            Arc::clone(&server.server),
            &self.host,
        )
    }
}

impl Node {
    /// Verifies the certificate as a server with the same trust store would.
    fn verify_as_client(&self) -> io::Result<()> {
        let provider = Arc::clone(self.client.crypto_provider());
        let verifier =
            ClientVerifier::new(self.trusted.clone(), provider, true).map_err(io::Error::other)?;
        let (leaf, intermediates) = self.chain.split_first().ok_or(io::ErrorKind::NotFound)?;
        let verified = verifier.verify_client_cert(leaf, intermediates, UnixTime::now());
        verified.map(drop).map_err(io::Error::other)
    }
    fn load(properties: &Properties, protocol: SecurityProtocol) -> Result<Node, SettingError> {
        const RULES: &str = "ssl.principal.mapping.rules";
        let client_auth = client_auth(properties, protocol);
        let names_principal = !protocol.uses_sasl() && client_auth != "none";
        let mapper: PrincipalMapper = properties.parse(RULES, "DEFAULT")?;
        let chain = stores::identity(properties)?
            .map(|identity| identity.cert)
            .unwrap_or_default();
        let certificate = chain.first().filter(|_| names_principal);
        let principal = certificate.map(|certificate| mapper.principal(certificate));
        Ok(Node {
            chain,
            trusted: stores::trusted(properties)?.unwrap_or_default(),
            client: client_config(properties)?,
            server: server_config(properties, &client_auth)?.config,
            principal: principal
                .transpose()
                .map_err(|error| properties.error(RULES, error))?,
        })
    }
}

fn may_become(properties: &Properties, principal: &Principal) -> bool {
    let mut super_users = properties.get("super.users").unwrap_or_default().split(';');
    let allows_any = properties.get("ssl.allow.dn.changes").unwrap_or_default();
    properties.get("authorizer.class.name").is_none()
        || allows_any.eq_ignore_ascii_case("true")
        || super_users.any(|user| user.trim() == principal.as_str())
}
