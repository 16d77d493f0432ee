//! Tries new stores in memory before a node uses them with its peers (ADR 65).
//!
//! The node stands in for its peers, which have either its previous settings or its new ones.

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

/// The stores that a node uses on one listener, against which new ones are tried.
pub(crate) struct Trial {
    protocol: SecurityProtocol,
    /// The name under which the peers reach this node.
    host: String,
    in_use: Option<Node>,
}

/// Both ends of a node's connections.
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

    /// Notes that these stores are in use from now on.
    pub(crate) fn adopt(&mut self, properties: &Properties) {
        self.in_use = Node::load(properties, self.protocol).ok();
    }

    /// Checks changed files. A certificate may arrive together with the trust in its authority, as
    /// the peers get the same trust store. Stores that share no authority with those in use may not.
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

    /// Checks settings that only this node gets, as Kafka does (KIP-226).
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
        // A broker's certificate for the controllers may be one that only a client can use.
        let serves = self.connect(old, old).is_ok();
        // Stores that do not work, for example since they have expired, can be replaced by any.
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
