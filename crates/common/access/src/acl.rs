//! An ACL binding and its parts, with Kafka's names and wire codes (KIP-140, KIP-290).

use std::{fmt, net::IpAddr, str::FromStr};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// The literal resource name, or the host, that matches every value.
pub(crate) const WILDCARD: &str = "*";

macro_rules! coded_enum {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $code:literal $text:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum $name {
            $(#[doc = concat!("Kafka's `", $text, "`.")] $variant,)*
        }

        impl $name {
            /// All values, sorted by wire code.
            pub const ALL: &[$name] = &[$($name::$variant),*];

            /// Returns the code used in the Kafka protocol.
            pub const fn code(self) -> i8 {
                match self { $($name::$variant => $code,)* }
            }

            /// Returns the value with this wire code, or `None` for Kafka's `ANY` and `UNKNOWN`.
            pub const fn from_code(code: i8) -> Option<$name> {
                match code { $($code => Some($name::$variant),)* _ => None }
            }

            /// Returns Kafka's upper-case name.
            pub const fn name(self) -> &'static str {
                match self { $($name::$variant => $text,)* }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.name())
            }
        }

        /// Parses a name, ignoring case, dashes and underscores.
        impl FromStr for $name {
            type Err = UnknownName;

            fn from_str(text: &str) -> Result<$name, UnknownName> {
                let plain = |text: &str| text.replace(['-', '_'], "").to_ascii_uppercase();
                let found = $name::ALL.iter().find(|value| plain(value.name()) == plain(text));
                found.copied().ok_or(UnknownName { expected: &[$($text),*] })
            }
        }
    };
}

coded_enum! {
    ResourceType {
        Topic = 2 "TOPIC",
        Group = 3 "GROUP",
        Cluster = 4 "CLUSTER",
        TransactionalId = 5 "TRANSACTIONAL_ID",
        DelegationToken = 6 "DELEGATION_TOKEN",
        User = 7 "USER",
    }
}

coded_enum! {
    /// The way an ACL's resource name is compared with the name of a resource.
    PatternType {
        Literal = 3 "LITERAL",
        Prefixed = 4 "PREFIXED",
    }
}

coded_enum! {
    Operation {
        All = 2 "ALL",
        Read = 3 "READ",
        Write = 4 "WRITE",
        Create = 5 "CREATE",
        Delete = 6 "DELETE",
        Alter = 7 "ALTER",
        Describe = 8 "DESCRIBE",
        ClusterAction = 9 "CLUSTER_ACTION",
        DescribeConfigs = 10 "DESCRIBE_CONFIGS",
        AlterConfigs = 11 "ALTER_CONFIGS",
        IdempotentWrite = 12 "IDEMPOTENT_WRITE",
        CreateTokens = 13 "CREATE_TOKENS",
        DescribeTokens = 14 "DESCRIBE_TOKENS",
        TwoPhaseCommit = 15 "TWO_PHASE_COMMIT",
    }
}

coded_enum! {
    Permission {
        Deny = 2 "DENY",
        Allow = 3 "ALLOW",
    }
}

impl ResourceType {
    /// Returns the operations that an authorized-operations field can report (KIP-430).
    pub const fn operations(self) -> &'static [Operation] {
        use Operation::*;
        match self {
            ResourceType::Topic => &[
                Read,
                Write,
                Create,
                Delete,
                Alter,
                Describe,
                DescribeConfigs,
                AlterConfigs,
            ],
            ResourceType::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            ResourceType::Cluster => &[
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
            ResourceType::TransactionalId => &[Write, Describe, TwoPhaseCommit],
            ResourceType::DelegationToken => &[Describe],
            ResourceType::User => &[CreateTokens, DescribeTokens],
        }
    }
}

/// A resource that a client wants to access. It need not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Resource<'a> {
    pub kind: ResourceType,
    /// The topic name, group id or transactional id.
    pub name: &'a str,
}

impl<'a> Resource<'a> {
    /// The cluster, which has a fixed name.
    pub const CLUSTER: Resource<'static> = Resource {
        kind: ResourceType::Cluster,
        name: "kafka-cluster",
    };

    pub const fn topic(name: &'a str) -> Resource<'a> {
        let kind = ResourceType::Topic;
        Resource { kind, name }
    }

    pub const fn group(name: &'a str) -> Resource<'a> {
        let kind = ResourceType::Group;
        Resource { kind, name }
    }

    pub const fn transactional_id(name: &'a str) -> Resource<'a> {
        let kind = ResourceType::TransactionalId;
        Resource { kind, name }
    }
}

impl fmt::Display for Resource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.kind, self.name)
    }
}

/// A rule that allows or denies one principal one operation on a pattern of resources.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Acl {
    pub resource_type: ResourceType,
    /// A resource name or prefix. The literal name `*` matches every resource of the type.
    pub resource_name: String,
    pub pattern_type: PatternType,
    /// A principal such as `User:alice`, or `User:*` for everyone.
    pub principal: String,
    /// The client's IP address, a range such as `10.0.0.0/8` (KIP-1276), or `*` for every address.
    pub host: String,
    pub operation: Operation,
    pub permission: Permission,
}

impl Acl {
    /// Checks that the ACL may be stored.
    ///
    /// # Errors
    /// The resource name or the principal is malformed.
    pub fn validate(&self) -> Result<(), AclError> {
        if self.resource_name.is_empty() {
            return Err(AclError::EmptyResourceName);
        }
        if self.resource_type == ResourceType::Cluster
            && self.resource_name != Resource::CLUSTER.name
        {
            return Err(AclError::WrongClusterName);
        }
        if !self.principal.contains(':') {
            return Err(AclError::MalformedPrincipal);
        }
        Ok(())
    }

    /// Checks the host of a new ACL.
    ///
    /// # Errors
    /// The host is empty, or a malformed range.
    pub fn check_host(&self) -> Result<(), AclError> {
        let is_range = self.host.contains('/');
        if self.host.is_empty() {
            return Err(AclError::EmptyHost);
        }
        if is_range && self.host.parse::<IpNet>().is_err() {
            return Err(AclError::MalformedRange);
        }
        Ok(())
    }

    pub(crate) fn covers_address(&self, address: IpAddr) -> bool {
        let is_client = |host: IpAddr| host.to_canonical() == address.to_canonical();
        let has_client = |range: IpNet| match (range, address.to_canonical()) {
            // A range of IPv4-mapped addresses (RFC 4291).
            (IpNet::V6(range), IpAddr::V4(client)) => {
                range.prefix_len() >= 96 && range.contains(&client.to_ipv6_mapped())
            }
            (range, client) => range.contains(&client),
        };
        self.host == WILDCARD
            || self.host.parse().is_ok_and(is_client)
            || (self.host.contains('/') && self.host.parse().is_ok_and(has_client))
    }

    /// Returns whether the ACL's pattern matches a resource of this name.
    pub fn covers(&self, name: &str) -> bool {
        match self.pattern_type {
            PatternType::Literal => self.resource_name == name || self.resource_name == WILDCARD,
            PatternType::Prefixed => name.starts_with(&self.resource_name),
        }
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} {} on {}:{}:{} for {} from {}",
            self.permission,
            self.operation,
            self.resource_type,
            self.pattern_type,
            self.resource_name,
            self.principal,
            self.host
        )
    }
}

/// Why an ACL may not be stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AclError {
    #[error("the resource name is empty")]
    EmptyResourceName,
    #[error("the only valid name for the CLUSTER resource is kafka-cluster")]
    WrongClusterName,
    #[error("the principal must have the form type:name, such as User:alice")]
    MalformedPrincipal,
    #[error("the host is empty")]
    EmptyHost,
    #[error("the host is not an address range such as 10.0.0.0/8")]
    MalformedRange,
}

/// The error for a string that is not the name of a resource type, pattern type, operation or
/// permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected one of {}", .expected.join(", "))]
pub struct UnknownName {
    expected: &'static [&'static str],
}
