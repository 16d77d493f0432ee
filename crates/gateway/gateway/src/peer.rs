//! The identity of a connected client.

use std::{net::IpAddr, sync::Arc};

use ottla_access::Subject;
use ottla_ledger::Tenant;
use ottla_security::Principal;

use crate::telemetry::Client;

/// The client of a connection, as authorization, quotas and budgets identify it.
#[derive(Clone, Debug)]
pub struct Peer {
    /// Name of the listener that the client connected to. Responses advertise addresses on this
    /// listener.
    pub listener: String,
    pub address: IpAddr,
    /// The identity from the client certificate or the SASL login; otherwise anonymous.
    pub principal: Principal,
    /// The tenant that is charged for the resources this client uses (guarantee `tenant-fairness`).
    pub tenant: Tenant,
    pub client: Arc<Client>,
    /// Whether this is a node's internal client, to which no ACLs or quotas apply.
    pub(crate) is_node: bool,
    /// The node that opened the connection, if this identity was forwarded by a node.
    pub(crate) forwarded_by: Option<Arc<Peer>>,
}

impl Peer {
    /// A client that is neither a node nor forwarded by one.
    pub(crate) fn new(listener: String, address: IpAddr, principal: Principal) -> Peer {
        Peer {
            tenant: Tenant::of(principal.as_str(), address),
            listener,
            address,
            principal,
            client: Arc::default(),
            is_node: false,
            forwarded_by: None,
        }
    }

    pub(crate) fn subject(&self) -> Subject<'_> {
        Subject {
            principal: self.principal.as_str(),
            address: self.address,
        }
    }

    /// Describes the forwarding node for the audit log, as `principal@address`.
    pub fn forwarder(&self) -> Option<String> {
        let node = self.forwarded_by.as_ref()?;
        Some(format!("{:.256}@{}", node.principal.as_str(), node.address))
    }
}
