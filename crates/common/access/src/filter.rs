//! The filters with which DescribeAcls and DeleteAcls select ACLs.

use serde::{Deserialize, Serialize};

use crate::acl::{Acl, Operation, PatternType, Permission, ResourceType};

/// A selection of ACLs. A field that is `None` matches every value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AclFilter {
    pub resource_type: Option<ResourceType>,
    /// A resource name, compared as `pattern` specifies.
    pub resource_name: Option<String>,
    pub pattern: PatternFilter,
    /// The ACL's principal, compared literally.
    pub principal: Option<String>,
    /// The ACL's host, compared literally.
    pub host: Option<String>,
    /// The ACL's operation. [`Operation::All`] is no wildcard here: it selects only ACLs for `ALL`.
    pub operation: Option<Operation>,
    pub permission: Option<Permission>,
}

/// The way a filter compares resource patterns (KIP-290).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PatternFilter {
    /// Patterns of any type with exactly the filter's name.
    #[default]
    Any,
    /// The literal, wildcard and prefixed patterns that cover the filter's name.
    Match,
    /// Patterns of this type with exactly the filter's name.
    Exact(PatternType),
}

impl AclFilter {
    pub fn matches(&self, acl: &Acl) -> bool {
        fn accepts<T: PartialEq>(wanted: &Option<T>, actual: &T) -> bool {
            wanted.as_ref().is_none_or(|wanted| wanted == actual)
        }
        let name = &self.resource_name;
        let pattern = match self.pattern {
            PatternFilter::Any => accepts(name, &acl.resource_name),
            PatternFilter::Match => name.as_ref().is_none_or(|name| acl.covers(name)),
            PatternFilter::Exact(kind) => {
                kind == acl.pattern_type && accepts(name, &acl.resource_name)
            }
        };
        pattern
            && accepts(&self.resource_type, &acl.resource_type)
            && accepts(&self.principal, &acl.principal)
            && accepts(&self.host, &acl.host)
            && accepts(&self.operation, &acl.operation)
            && accepts(&self.permission, &acl.permission)
    }
}
