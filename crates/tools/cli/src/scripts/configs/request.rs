//! The entities and the changes that a `kafka-configs` command line names.

use std::collections::BTreeMap;

use crate::scripts::{
    error::{Error, Result},
    java::{properties, split},
    options::Options,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Topic,
    Client,
    User,
    Broker,
    Ip,
    ClientMetrics,
    Group,
}

/// Each entity kind, the option that names such an entity, and the option for its default entity.
const KINDS: [(Kind, &str, Option<&str>); 7] = [
    (Kind::Topic, "topic", None),
    (Kind::Client, "client", Some("client-defaults")),
    (Kind::User, "user", Some("user-defaults")),
    (Kind::Broker, "broker", Some("broker-defaults")),
    (Kind::Ip, "ip", Some("ip-defaults")),
    (Kind::ClientMetrics, "client-metrics", None),
    (Kind::Group, "group", None),
];

impl Kind {
    /// Returns the value of `--entity-type`.
    pub(super) const fn plural(self) -> &'static str {
        match self {
            Kind::Topic => "topics",
            Kind::Client => "clients",
            Kind::User => "users",
            Kind::Broker => "brokers",
            Kind::Ip => "ips",
            Kind::ClientMetrics => "client-metrics",
            Kind::Group => "groups",
        }
    }

    pub(super) fn singular(self) -> &'static str {
        self.plural().trim_end_matches('s')
    }
}

pub(super) struct Entity<'a> {
    pub(super) kind: Kind,
    /// Empty for the default entity, and `None` for all entities of the kind.
    pub(super) name: Option<&'a str>,
}

/// Returns the entities that the command line selects: none, one, or a user and a client together.
pub(super) fn entities(options: &Options) -> Result<Vec<Entity<'_>>> {
    let mut entities = Vec::new();
    for (kind, option, _) in KINDS {
        entities.extend(options.value(option).map(|name| Entity {
            kind,
            name: Some(name),
        }));
    }
    for (kind, _, defaults) in KINDS {
        if defaults.is_some_and(|option| options.has(option)) {
            entities.push(Entity {
                kind,
                name: Some(""),
            });
        }
    }
    let mut names = options
        .in_order()
        .filter_map(|(option, value)| match option {
            "entity-name" => value,
            "entity-default" => Some(""),
            _ => None,
        });
    if !entities.is_empty() && options.has("entity-type") {
        return Err(Error::usage(
            "--entity-{type,name,default} should not be used in conjunction with specific entity flags",
        ));
    }
    for typed in options.values("entity-type") {
        let Some((kind, ..)) = KINDS.into_iter().find(|(kind, ..)| kind.plural() == typed) else {
            return Err(Error::Usage(format!(
                "The entity type {typed} is invalid or not supported."
            )));
        };
        entities.push(Entity {
            kind,
            name: names.next(),
        });
    }
    if names.next().is_some() {
        return Err(Error::usage(
            "More entity names specified than entity types",
        ));
    }
    match Vec::from_iter(entities.iter().map(|entity| entity.kind))[..] {
        [] | [_] | [Kind::User, Kind::Client] | [Kind::Client, Kind::User] => Ok(entities),
        _ => Err(Error::usage(
            "Only 'users' and 'clients' entity types may be specified together",
        )),
    }
}

pub(super) struct Changes {
    pub(super) set: BTreeMap<String, String>,
    pub(super) delete: Vec<String>,
}

impl Changes {
    pub(super) fn read(options: &Options) -> Result<Changes> {
        let mut set = properties(options, "add-config-file", "")?;
        if let Some(list) = options.value("add-config") {
            for pair in split_outside_brackets(list.trim_end_matches(','), ',') {
                let [key, value] = split_outside_brackets(pair, '=')[..] else {
                    return Err(Error::usage(
                        "Invalid entity config: all configs to be added must be in the format \
                         \"key=val\" or \"key=[val1,val2]\" to group values which contain commas.",
                    ));
                };
                set.insert(
                    key.trim().to_owned(),
                    value.replace(['[', ']'], "").trim().to_owned(),
                );
            }
        }
        let lists = options.values("delete-config").into_iter();
        let delete = Vec::from_iter(
            lists
                .flat_map(|list| split(list, ','))
                .map(|key| key.trim().to_owned()),
        );
        if let Some(key) = delete.iter().find(|key| set.contains_key(*key)) {
            return Err(Error::Usage(format!(
                "{key} cannot be both added and deleted."
            )));
        }
        Ok(Changes { set, delete })
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &String> {
        self.set.keys().chain(&self.delete)
    }

    /// Fails if a key to delete is not set.
    pub(super) fn check_deletions(&self, is_set: &dyn Fn(&str) -> bool) -> Result {
        let unset = Vec::from_iter(
            self.delete
                .iter()
                .map(String::as_str)
                .filter(|key| !is_set(key)),
        );
        if unset.is_empty() {
            return Ok(());
        }
        Err(Error::failed(format!(
            "Invalid config(s): {}",
            unset.join(",")
        )))
    }
}

/// Splits `text` at each `separator` outside square brackets: `a=1,b=[2,3]` has two parts.
fn split_outside_brackets(text: &str, separator: char) -> Vec<&str> {
    let mut is_inside = false;
    let parts = text.rsplit(|character| {
        if matches!(character, '[' | ']') {
            is_inside = character == ']';
        }
        character == separator && !is_inside
    });
    let mut parts = Vec::from_iter(parts);
    parts.reverse();
    parts
}
