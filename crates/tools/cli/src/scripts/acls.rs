//! `kafka-acls`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    io::IsTerminal as _,
};

use ottla_client::{Acl, Admin, Operation, PatternType, Permission, ResourceType};

use super::{
    connection::Settings,
    error::{Error, Result},
    java::say,
    options::Options,
    script::{Main, Script, Syntax},
};
use crate::failure::Failure;

pub(super) const SCRIPT: Script = Script {
    name: "kafka-acls",
    about: "List, add or remove ACLs.",
    syntax: Syntax::Options,
    options: "\
bootstrap-server <HOSTS> | The brokers to connect to.
command-config [FILE] | Client properties, such as those for TLS and SASL.
list | List the ACLs of the given resources, or all ACLs.
add | Add ACLs.
remove | Remove ACLs; without a principal, remove all ACLs of the given resources.
force | Remove without asking.
topic <TOPIC>... | A topic, or * for all.
group <GROUP>... | A group, or * for all.
cluster | The cluster.
transactional-id <ID>... | A transactional id, or * for all.
delegation-token <ID>... | A delegation token, or * for all.
user-principal <PRINCIPAL>... | A user as a resource.
resource-pattern-type <TYPE> | literal (the default) or prefixed; to list or remove, also any or match.
allow-principal <PRINCIPAL>... | A principal to allow, such as User:alice.
deny-principal <PRINCIPAL>... | A principal to deny.
allow-host <HOST>... | A client address to allow; by default all addresses.
deny-host <HOST>... | A client address to deny; by default all addresses.
operation <OPERATION>... | An operation such as Read or DescribeConfigs; by default All.
producer | The operations that a producer needs.
idempotent | With --producer, also IdempotentWrite on the cluster.
consumer | The operations that a consumer needs.
principal [PRINCIPAL]... | List only the ACLs of this principal.
bootstrap-controller <HOSTS> | Not supported: use --bootstrap-server.
authorizer <CLASS> | Not supported: use --bootstrap-server.
",
    main: Main::Client(|options| Box::pin(run(options))),
    failure_text: Some(|error| format!("Error while executing ACL command: {error}")),
};

/// The value of `--resource-pattern-type`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Matching {
    Exact(PatternType),
    /// Matches both literal and prefixed ACLs whose resource name equals the filter's name.
    Any,
    /// Matches every ACL that applies to the named resource, including wildcard and prefixed ACLs.
    Match,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Filter {
    kind: ResourceType,
    name: String,
    matching: Matching,
}

impl Filter {
    fn cluster() -> Filter {
        Filter {
            kind: ResourceType::Cluster,
            name: "kafka-cluster".to_owned(),
            matching: Matching::Exact(PatternType::Literal),
        }
    }

    fn of(acl: &Acl) -> Filter {
        Filter {
            kind: acl.resource_type,
            name: acl.resource_name.clone(),
            matching: Matching::Exact(acl.pattern_type),
        }
    }

    fn matches(&self, acl: &Acl) -> bool {
        let name = &acl.resource_name;
        self.kind == acl.resource_type
            && match (self.matching, acl.pattern_type) {
                (Matching::Exact(wanted), found) => wanted == found && self.name == *name,
                (Matching::Any, _) => self.name == *name,
                (Matching::Match, PatternType::Literal) => self.name == *name || name == "*",
                (Matching::Match, PatternType::Prefixed) => self.name.starts_with(name),
            }
    }
}

impl fmt::Display for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pattern = match self.matching {
            Matching::Exact(pattern) => pattern.name(),
            Matching::Any => "ANY",
            Matching::Match => "MATCH",
        };
        write!(
            f,
            "ResourcePattern(resourceType={}, name={}, patternType={pattern})",
            self.kind, self.name
        )
    }
}

/// An ACL without its resource.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    principal: String,
    host: String,
    operation: Operation,
    permission: Permission,
}

impl Entry {
    fn of(acl: &Acl) -> Entry {
        Entry {
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            operation: acl.operation,
            permission: acl.permission,
        }
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Entry {
            principal,
            host,
            operation,
            permission,
        } = self;
        write!(
            f,
            "(principal={principal}, host={host}, operation={operation}, permissionType={permission})"
        )
    }
}

type Entries = BTreeSet<Entry>;

fn lines(entries: &Entries) -> String {
    Vec::from_iter(entries.iter().map(|entry| format!("\t{entry}"))).join("\n")
}

async fn run(options: &Options) -> Result {
    let action = options.one_of(&["list", "add", "remove"])?;
    let denying = ["operation", "deny-principal", "deny-host"];
    options.forbid(
        "list",
        &[
            "producer",
            "consumer",
            "allow-host",
            "allow-principal",
            "deny-host",
            "deny-principal",
        ],
    )?;
    options.forbid("producer", &denying)?;
    options.forbid("consumer", &denying)?;
    options.only_with(&["principal"], &["list"])?;
    options.only_with(&["producer", "consumer"], &["topic"])?;
    options.only_with(&["consumer"], &["group"])?;
    options.only_with(&["idempotent"], &["producer"])?;
    if !options.has("producer") {
        options.forbid("consumer", &["cluster", "transactional-id"])?;
    }
    let settings = Settings::for_admin(options)?;
    let filters = filters(options)?;
    if action == "list" {
        return list(
            &settings.connect().await?.admin,
            &filters,
            &principals(options, "principal")?,
        )
        .await;
    }
    let wanted = wanted(options, filters)?;
    if action == "add" {
        return add(&settings, &wanted).await;
    }
    let admin = settings.connect().await?.admin;
    for (filter, entries) in &wanted {
        if options.has("force") || confirm(filter, entries)? {
            let mut acls = admin.acls().await?;
            acls.retain(|acl| {
                filter.matches(acl) && (entries.is_empty() || entries.contains(&Entry::of(acl)))
            });
            for result in admin.delete_acls(&acls).await? {
                result?;
            }
        }
    }
    Ok(())
}

fn filters(options: &Options) -> Result<Vec<Filter>> {
    let typed = options.value("resource-pattern-type").unwrap_or("literal");
    let matching = match typed.to_ascii_lowercase().as_str() {
        "any" => Matching::Any,
        "match" => Matching::Match,
        name => Matching::Exact(
            name.parse()
                .map_err(|_| Error::Usage(format!("Unknown resource-pattern-type: {typed}")))?,
        ),
    };
    let mut filters = Vec::new();
    for (option, kind) in [
        ("topic", ResourceType::Topic),
        ("group", ResourceType::Group),
        ("transactional-id", ResourceType::TransactionalId),
        ("delegation-token", ResourceType::DelegationToken),
        ("user-principal", ResourceType::User),
    ] {
        for name in options.values(option) {
            let name = if kind == ResourceType::TransactionalId {
                name
            } else {
                name.trim()
            };
            filters.push(Filter {
                kind,
                name: name.to_owned(),
                matching,
            });
        }
    }
    if options.has("cluster") {
        if matching == Matching::Exact(PatternType::Literal) {
            filters.push(Filter::cluster());
        } else {
            eprintln!("Warning: --cluster has no effect unless the pattern type is literal.");
        }
    }
    Ok(filters)
}

fn principals<'a>(options: &'a Options, option: &str) -> Result<BTreeSet<&'a str>> {
    let principals = BTreeSet::from_iter(options.values(option).into_iter().map(str::trim));
    match principals.iter().find(|principal| !principal.contains(':')) {
        Some(text) => Err(Error::failed(format!(
            "expected a string in format principalType:principalName but got {text}"
        ))),
        None => Ok(principals),
    }
}

/// Returns the entries to add to or remove from each resource.
fn wanted(options: &Options, mut filters: Vec<Filter>) -> Result<BTreeMap<Filter, Entries>> {
    use Operation::{All, Create, Describe, IdempotentWrite, Read, Write};
    if filters.is_empty() {
        return Err(Error::usage(
            "You must provide at least one resource, such as --topic, --group or --cluster.",
        ));
    }
    filters.extend(options.has("idempotent").then(Filter::cluster));
    let producer = options.has("producer");
    let consumer = options.has("consumer");
    let parse = |name: &str| {
        name.trim()
            .parse()
            .map_err(|_| Error::Usage(format!("Unknown operation: {name}")))
    };
    let typed: Vec<Operation> = options
        .values("operation")
        .into_iter()
        .map(parse)
        .collect::<Result<_>>()?;
    let mut wanted = BTreeMap::new();
    for filter in filters {
        let operations: &[Operation] = match filter.kind {
            _ if !producer && !consumer && typed.is_empty() => &[All],
            _ if !producer && !consumer => &typed,
            ResourceType::Topic if producer && consumer => &[Write, Describe, Create, Read],
            ResourceType::Topic if producer => &[Write, Describe, Create],
            ResourceType::Topic => &[Read, Describe],
            ResourceType::Group if consumer => &[Read],
            ResourceType::TransactionalId if producer => &[Write, Describe],
            ResourceType::Cluster if options.has("idempotent") => &[IdempotentWrite],
            _ => {
                eprintln!("Warning: a producer or consumer needs no ACL for {filter}.");
                continue;
            }
        };
        let entries = entries(options, operations)?;
        let valid = filter.kind.operations();
        if entries
            .iter()
            .any(|entry| entry.operation != All && !valid.contains(&entry.operation))
        {
            let names = Vec::from_iter(valid.iter().map(|operation| operation.name())).join(", ");
            return Err(Error::Usage(format!(
                "ResourceType {} only supports operations [{names}, ALL]",
                filter.kind
            )));
        }
        wanted.insert(filter, entries);
    }
    Ok(wanted)
}

fn entries(options: &Options, operations: &[Operation]) -> Result<Entries> {
    let mut entries = Entries::new();
    for (permission, who, from) in [
        (Permission::Allow, "allow-principal", "allow-host"),
        (Permission::Deny, "deny-principal", "deny-host"),
    ] {
        let hosts = if options.has(from) {
            options.values(from)
        } else {
            vec!["*"]
        };
        for principal in principals(options, who)? {
            for host in &hosts {
                entries.extend(operations.iter().map(|&operation| Entry {
                    principal: principal.to_owned(),
                    host: host.trim().to_owned(),
                    operation,
                    permission,
                }));
            }
        }
    }
    Ok(entries)
}

async fn list(admin: &Admin, filters: &[Filter], principals: &BTreeSet<&str>) -> Result {
    let mut acls = admin.acls().await?;
    acls.retain(|acl| filters.is_empty() || filters.iter().any(|filter| filter.matches(acl)));
    let print = |principal: Option<&str>| {
        let mut resources = BTreeMap::<Filter, Entries>::new();
        for acl in acls
            .iter()
            .filter(|acl| principal.is_none_or(|name| name == acl.principal))
        {
            resources
                .entry(Filter::of(acl))
                .or_default()
                .insert(Entry::of(acl));
        }
        resources.iter().try_for_each(|(resource, entries)| {
            say(&format!(
                "Current ACLs for resource `{resource}`:\n{}\n",
                lines(entries)
            ))
        })
    };
    if principals.is_empty() {
        return print(None);
    }
    principals.iter().try_for_each(|principal| {
        say(&format!("ACLs for principal `{principal}`"))?;
        print(Some(principal))
    })
}

async fn add(settings: &Settings, wanted: &BTreeMap<Filter, Entries>) -> Result {
    let mut additions = Vec::new();
    for (filter, entries) in wanted {
        let Matching::Exact(pattern_type) = filter.matching else {
            return Err(Error::usage(
                "Only the pattern types literal and prefixed are valid when adding ACLs.",
            ));
        };
        if entries.is_empty() {
            return Err(Error::usage(
                "You must specify one of: --allow-principal, --deny-principal when trying to add ACLs.",
            ));
        }
        let acls = entries.iter().cloned().map(
            |Entry {
                 principal,
                 host,
                 operation,
                 permission,
             }| Acl {
                resource_type: filter.kind,
                resource_name: filter.name.clone(),
                pattern_type,
                principal,
                host,
                operation,
                permission,
            },
        );
        additions.push((filter, Vec::from_iter(acls)));
    }
    let admin = settings.connect().await?.admin;
    let existing = BTreeSet::from_iter(admin.acls().await?);
    for (filter, acls) in additions {
        let (old, new): (Vec<_>, Vec<_>) = acls.into_iter().partition(|acl| existing.contains(acl));
        for acl in &old {
            say(&format!(
                "Acl (pattern={filter}, entry={}) already exists.",
                Entry::of(acl)
            ))?;
        }
        if !new.is_empty() {
            let entries = lines(&new.iter().map(Entry::of).collect());
            say(&format!(
                "Adding ACLs for resource `{filter}`: \n {entries}\n"
            ))?;
            for result in admin.create_acls(&new).await? {
                result?;
            }
        }
    }
    Ok(())
}

/// Asks whether to remove the ACLs. As in Kafka, fails unless the answer can come from a terminal.
fn confirm(filter: &Filter, entries: &Entries) -> Result<bool> {
    say(&if entries.is_empty() {
        format!("Are you sure you want to delete all ACLs for resource filter `{filter}`? (y/n)")
    } else {
        format!(
            "Are you sure you want to remove ACLs: \n {}\n from resource filter `{filter}`? (y/n)",
            lines(entries)
        )
    })?;
    if !std::io::stdin().is_terminal() || !std::io::stdout().is_terminal() {
        return Err(Error::failed("there is no terminal to ask at: use --force"));
    }
    let mut answer = String::new();
    std::io::stdin()
        .read_line(&mut answer)
        .map_err(Failure::from)?;
    Ok(answer
        .trim_end_matches(['\r', '\n'])
        .eq_ignore_ascii_case("y"))
}
