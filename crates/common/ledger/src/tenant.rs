//! The party that a resource is charged to.

use std::{
    fmt,
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
};

const ANONYMOUS: &str = "User:ANONYMOUS";

/// The owner to whom resource usage is charged: a principal such as `User:alice`, or the IP address
/// of an anonymous client. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tenant(Arc<str>);

impl Tenant {
    /// Identifies a client by its principal, or by its address if it is anonymous.
    pub fn of(principal: &str, address: IpAddr) -> Tenant {
        match principal {
            ANONYMOUS => Tenant::address(address),
            _ => Tenant::named(principal),
        }
    }

    /// Identifies a client that has not logged in. An IPv6 host can choose any address of its /64
    /// network (RFC 8981), so the network counts as one tenant.
    pub fn address(address: IpAddr) -> Tenant {
        Tenant::named(&match address.to_canonical() {
            IpAddr::V6(host) if !host.is_loopback() => {
                let network = host.to_bits() & !u128::from(u64::MAX);
                format!("{}/64", Ipv6Addr::from_bits(network))
            }
            address => address.to_string(),
        })
    }

    /// The inverse of [`Tenant::as_str`], for an owner that was stored or sent by another node.
    pub fn named(name: &str) -> Tenant {
        Tenant(name.into())
    }

    /// Returns the tenant's name, as used in logs, errors and stored records.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Tenant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn anonymous_clients_are_told_apart_by_address() {
        for (principal, address, tenant) in [
            ("User:alice", "10.0.0.1", "User:alice"),
            (ANONYMOUS, "10.0.0.1", "10.0.0.1"),
            (ANONYMOUS, "::ffff:10.0.0.1", "10.0.0.1"),
            (ANONYMOUS, "2001:db8:0:1:2:3:4:5", "2001:db8:0:1::/64"),
            (ANONYMOUS, "::1", "::1"),
        ] {
            let address = address.parse().unwrap();
            assert_eq!(Tenant::of(principal, address).as_str(), tenant);
        }
    }
}
