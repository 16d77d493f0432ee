//! Rejects DNS rebinding, in which a web site's name resolves to this node, so that the site's
//! scripts can use the node through a visitor's browser. Only public names can be abused for that.

use std::net::IpAddr;

use axum::http::{HeaderMap, header::HOST, uri::Authority};

use ottla_config::ServerConfig;

use crate::hostname::hostname;

/// Domains that nobody can register: those of RFC 6761 and 8375, ICANN's, and Kubernetes'.
const PRIVATE_DOMAINS: [&str; 5] = [
    "*.localhost",
    "*.home.arpa",
    "*.internal",
    "*.svc",
    "*.cluster.local",
];

/// The host names under which a node serves HTTP clients that have neither TLS nor a login.
pub(crate) struct KnownHosts {
    /// In lower case. A leading `*` matches any text.
    patterns: Vec<String>,
}

impl KnownHosts {
    pub(crate) fn new(config: &ServerConfig) -> KnownHosts {
        let listeners = &config.listeners;
        let bound = listeners.clients.iter().chain(&listeners.controllers);
        let advertised = bound.filter_map(|listener| listener.advertised.as_ref());
        let own = advertised.chain(&listeners.http).chain(&listeners.registry);
        let voters = config.quorum.voters().iter();
        let names = own
            .map(|(host, _)| host.clone())
            .chain(voters.map(|voter| voter.host.clone()))
            .chain([hostname()])
            .chain(config.console.allowed_hosts.iter().cloned())
            .chain(PRIVATE_DOMAINS.map(str::to_owned));
        KnownHosts {
            patterns: names.map(|name| name.to_ascii_lowercase()).collect(),
        }
    }

    /// Returns whether the request's `Host` header is acceptable. A request without that header is
    /// not from a browser, and is accepted.
    pub(crate) fn admit(&self, headers: &HeaderMap) -> bool {
        headers.get_all(HOST).iter().all(|header| {
            let authority = Authority::try_from(header.as_bytes());
            authority.is_ok_and(|authority| self.contain(&authority.host().to_ascii_lowercase()))
        })
    }

    fn contain(&self, host: &str) -> bool {
        let host = host.strip_suffix('.').unwrap_or(host);
        let is_address = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        // Accept container service names: a single label, or `service.network` if the last label
        // cannot be a top-level domain.
        let is_service = host.rsplit_once('.').is_none_or(|(_, last)| {
            last.contains(|c: char| !c.is_ascii_alphabetic()) && !last.starts_with("xn--")
        });
        let matches = |pattern: &String| match pattern.strip_prefix('*') {
            Some(suffix) => host.ends_with(suffix),
            None => host == pattern,
        };
        is_address || is_service || self.patterns.iter().any(matches)
    }
}
