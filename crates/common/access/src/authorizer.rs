//! Decides whether a client may perform an operation, and names the rule that decided.

use std::{collections::BTreeSet, fmt, net::IpAddr};

use crate::{
    acl::{Acl, Operation, PatternType, Permission, Resource, ResourceType},
    acls::Acls,
};

/// The ACL principal that matches every client, including anonymous ones.
const EVERYONE: &str = "User:*";

/// The name prefix of a mirror's copies of the source cluster's internal topics. These copies hold
/// the offsets of all groups, so the ACLs of `__consumer_offsets` apply to them.
pub const MIRROR_TOPIC_PREFIX: &str = "__mirror.";

/// The settings that decide, together with the ACLs, whether a client may perform an operation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Authorizer {
    /// `super.users`: principals that bypass all ACLs.
    pub super_users: BTreeSet<String>,
    /// `allow.everyone.if.no.acl.found`.
    pub allow_if_no_acl: bool,
}

/// The client whose access is checked.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    /// The authenticated principal, such as `User:alice` or `User:ANONYMOUS`.
    pub principal: &'a str,
    /// The address that the client connected from.
    pub address: IpAddr,
}

/// Whether an operation is allowed, and on what grounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision<'a> {
    /// Allowed, because the principal is a super user.
    SuperUser,
    /// Allowed or denied by this ACL.
    Rule(&'a Acl),
    /// No ACL of any principal covers the resource.
    NoAcl {
        /// The value of `allow.everyone.if.no.acl.found`.
        allowed: bool,
    },
    /// Denied despite `allow.everyone.if.no.acl.found`, because the operation lets a client act as
    /// a node or as another user.
    NeedsAcl,
    /// Denied, because none of the resource's ACLs applies to this client and operation.
    NoMatch,
}

impl Authorizer {
    /// Returns whether a principal is listed in `super.users`.
    #[must_use]
    pub fn is_super_user(&self, principal: &str) -> bool {
        self.super_users.contains(principal)
    }

    /// Checks one operation on one resource. A matching DENY overrides every ALLOW.
    #[must_use]
    pub fn authorize<'a>(
        &self,
        acls: &'a Acls,
        subject: Subject<'_>,
        operation: Operation,
        mut resource: Resource<'_>,
    ) -> Decision<'a> {
        if self.is_super_user(subject.principal) {
            return Decision::SuperUser;
        }
        if resource.kind == ResourceType::Topic && resource.name.starts_with(MIRROR_TOPIC_PREFIX) {
            resource.name = "__consumer_offsets";
        }
        let allowed = self.allow_if_no_acl;
        let mut fallback = Decision::NoAcl { allowed };
        let mut allowed_by = None;
        for pattern in acls.covering(resource) {
            fallback = Decision::NoMatch;
            let lists = [pattern.get(subject.principal), pattern.get(EVERYONE)];
            let candidates = lists.into_iter().flatten().flatten();
            for acl in candidates.filter(|acl| applies(acl, subject.address, operation)) {
                match acl.permission {
                    Permission::Deny => return Decision::Rule(acl),
                    Permission::Allow => allowed_by = allowed_by.or(Some(acl)),
                }
            }
        }
        if operation == Operation::ClusterAction {
            fallback = fallback.without_fallback();
        }
        allowed_by.map_or(fallback, Decision::Rule)
    }

    /// Returns whether the operation is allowed on at least one resource of a type (KIP-679).
    /// This may scan all ACLs.
    #[must_use]
    pub fn allows_any(
        &self,
        acls: &Acls,
        subject: Subject<'_>,
        operation: Operation,
        kind: ResourceType,
    ) -> bool {
        let allows = |name: &str| {
            self.authorize(acls, subject, operation, Resource { kind, name })
                .is_allowed()
        };
        // To test a prefix, authorize a made-up name: the prefix followed by `char::MAX`. That name
        // matches the prefix, but no ACL with a longer prefix or a literal name.
        let allows_prefix = |prefix: &str| allows(&format!("{prefix}{}", char::MAX));
        let mut own = acls.iter().filter(|acl| {
            acl.resource_type == kind
                && [subject.principal, EVERYONE].contains(&acl.principal.as_str())
        });
        allows_prefix("")
            || own.any(|acl| match acl.pattern_type {
                PatternType::Literal => allows(&acl.resource_name),
                PatternType::Prefixed => allows_prefix(&acl.resource_name),
            })
    }
}

/// Returns whether an ACL's host and operation match. Only an ALLOW implies other operations.
fn applies(acl: &Acl, address: IpAddr, operation: Operation) -> bool {
    use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    let implied = matches!(
        (acl.operation, operation),
        (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
    );
    ([All, operation].contains(&acl.operation) || (implied && acl.permission == Permission::Allow))
        && acl.covers_address(address)
}

impl Decision<'_> {
    #[must_use]
    pub fn is_allowed(&self) -> bool {
        match self {
            Decision::SuperUser => true,
            Decision::Rule(acl) => acl.permission == Permission::Allow,
            Decision::NoAcl { allowed } => *allowed,
            Decision::NeedsAcl | Decision::NoMatch => false,
        }
    }

    /// Turns a permission that comes only from `allow.everyone.if.no.acl.found` into a denial.
    #[must_use]
    pub fn without_fallback(self) -> Self {
        match self {
            Decision::NoAcl { allowed: true } => Decision::NeedsAcl,
            other => other,
        }
    }
}

impl fmt::Display for Decision<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Decision::SuperUser => f.write_str("the principal is in super.users"),
            Decision::Rule(acl) => acl.fmt(f),
            Decision::NoAcl { allowed } => write!(
                f,
                "the resource has no ACL and allow.everyone.if.no.acl.found is {allowed}"
            ),
            Decision::NeedsAcl => f.write_str(
                "this needs an ACL or super.users; allow.everyone.if.no.acl.found does not grant it",
            ),
            Decision::NoMatch => f.write_str("no ACL allows the operation"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv6Addr;

    use super::*;
    use Operation::{Describe, DescribeConfigs, Read, Write};

    const ALICE: Subject<'_> = Subject {
        principal: "User:alice",
        address: IpAddr::V6(Ipv6Addr::LOCALHOST),
    };

    /// Parses topic ACLs of the form `permission user host operation pattern name`.
    fn acls(rules: &[&str]) -> Acls {
        let parse = |rule: &&str| {
            let words: Vec<&str> = rule.split(' ').collect();
            Acl {
                permission: words[0].parse().unwrap(),
                principal: format!("User:{}", words[1]),
                host: words[2].to_owned(),
                operation: words[3].parse().unwrap(),
                pattern_type: words[4].parse().unwrap(),
                resource_name: words[5].to_owned(),
                resource_type: ResourceType::Topic,
            }
        };
        rules.iter().map(parse).collect()
    }

    fn allows(authorizer: &Authorizer, rules: &[&str], operation: Operation) -> bool {
        authorizer
            .authorize(&acls(rules), ALICE, operation, Resource::topic("orders"))
            .is_allowed()
    }

    #[test]
    fn one_acl_must_match_principal_host_operation_and_name() {
        for (rule, operation, expected) in [
            ("allow alice * read literal orders", Read, true),
            ("allow alice * read literal orders", Describe, true),
            ("allow alice * read literal orders", Write, false),
            ("allow alice * read literal ord", Read, false),
            ("allow alice * read prefixed *", Read, false),
            ("allow alice * create literal *", Describe, false),
            ("allow * * alter-configs prefixed o", DescribeConfigs, true),
            ("allow bob * all literal *", Read, false),
            ("allow alice 0:0:0:0:0:0:0:1 all literal *", Read, true),
            ("allow alice 10.0.0.1 all literal *", Read, false),
        ] {
            assert_eq!(
                allows(&Authorizer::default(), &[rule], operation),
                expected,
                "{rule}"
            );
        }
    }

    #[test]
    fn a_deny_overrides_allows_implies_no_other_operation_and_does_not_affect_super_users() {
        let rules = [
            "allow alice * all literal orders",
            "deny * * read prefixed o",
        ];
        let mut authorizer = Authorizer::default();
        let reason = authorizer
            .authorize(&acls(&rules), ALICE, Read, Resource::topic("orders"))
            .to_string();
        assert_eq!(reason, "DENY READ on TOPIC:PREFIXED:o for User:* from *");
        assert!(!allows(&authorizer, &rules, Read));
        assert!(allows(&authorizer, &rules, Describe));
        authorizer.super_users.insert("User:alice".to_owned());
        assert!(allows(&authorizer, &rules, Read));
    }

    #[test]
    fn allow_everyone_if_no_acl_found_does_not_apply_to_a_resource_with_any_acl() {
        let open = Authorizer {
            allow_if_no_acl: true,
            ..Authorizer::default()
        };
        assert!(!allows(&Authorizer::default(), &[], Read));
        assert!(allows(&open, &["allow bob * write literal other"], Read));
        assert!(!allows(&open, &["allow bob * write literal *"], Read));
        assert!(!allows(&open, &["deny bob * write prefixed o"], Read));
    }

    #[test]
    fn access_to_any_topic_needs_an_allow_that_no_deny_covers() {
        for (allow, deny, expected) in [
            ("literal ab", "literal a", true),
            ("literal ab", "prefixed a", false),
            ("prefixed a", "literal a", true),
            ("prefixed a", "prefixed ab", true),
            ("prefixed a", "literal *", false),
            ("literal *", "prefixed a", true),
        ] {
            let acls = acls(&[
                &format!("allow alice * write {allow}"),
                &format!("deny * * all {deny}"),
            ]);
            let allowed =
                Authorizer::default().allows_any(&acls, ALICE, Write, ResourceType::Topic);
            assert_eq!(allowed, expected, "{allow}, {deny}");
        }
    }

    #[test]
    fn allow_everyone_if_no_acl_found_does_not_grant_cluster_action() {
        let open = Authorizer {
            allow_if_no_acl: true,
            ..Authorizer::default()
        };
        let none = acls(&[]);
        let decide = |operation| open.authorize(&none, ALICE, operation, Resource::CLUSTER);
        assert!(decide(Describe).is_allowed());
        assert_eq!(decide(Operation::ClusterAction), Decision::NeedsAcl);
    }
}
