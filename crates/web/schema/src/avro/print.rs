//! Prints an Avro schema with the attribute order of Avro's Java library, which registries store.

use std::collections::BTreeSet;

use super::types::{Field, Kind, Type, TypeId, Types, primitive, split_name};
use crate::error::{SchemaError, invalid};
use crate::json::{Json, Object, check_depth};
use crate::limits::{AVRO_DEPTH_MAX, at_most};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Style {
    Canonical,
    /// The canonical text with properties and aliases sorted.
    Normalized,
    /// The canonical text with each referenced type defined inline at its first use.
    Resolved,
}

pub(crate) fn print(types: &Types, style: Style) -> Result<String, SchemaError> {
    let mut printer = Printer {
        types,
        style,
        defined: BTreeSet::new(),
    };
    let text = printer.schema(types.root, "", 0)?.to_string();
    // Check the depth again: the printer defines a type at its first use, which may be nested
    // deeper than its definition in the source.
    check_depth(text.as_bytes(), AVRO_DEPTH_MAX).map_err(invalid)?;
    Ok(text)
}

struct Printer<'a> {
    types: &'a Types,
    style: Style,
    defined: BTreeSet<TypeId>,
}

impl Printer<'_> {
    fn schema(&mut self, id: TypeId, enclosing: &str, depth: usize) -> Result<Json, SchemaError> {
        at_most(depth, AVRO_DEPTH_MAX / 2, "levels of nesting")?;
        let Type {
            kind,
            name,
            aliases,
            attributes,
        } = &self.types[id];
        let mut members = vec![("type", kind.keyword().into())];
        let mut namespace = enclosing;
        if let Some(name) = name {
            let referenced = id < self.types.first_own && self.style != Style::Resolved;
            if referenced || !self.defined.insert(id) {
                return Ok(self.reference(name, enclosing));
            }
            let simple;
            (namespace, simple) = split_name(name);
            members.push(("name", simple.into()));
            members.extend((namespace != enclosing).then(|| ("namespace", namespace.into())));
            members.extend(pick(attributes, "doc"));
        }
        let depth = depth + 1;
        match kind {
            Kind::Union(branches) => {
                let branches = branches.iter().map(|&id| self.schema(id, namespace, depth));
                return Ok(Json::Array(branches.collect::<Result<_, _>>()?));
            }
            Kind::Record(fields) => {
                let fields = fields
                    .iter()
                    .map(|(name, field)| self.field(name, field, namespace, depth));
                members.push(("fields", Json::Array(fields.collect::<Result<_, _>>()?)));
            }
            Kind::Enum(symbols) => {
                members.push(("symbols", strings(symbols)));
                members.extend(pick(attributes, "default"));
            }
            Kind::Array(items) => members.push(("items", self.schema(*items, namespace, depth)?)),
            Kind::Map(values) => members.push(("values", self.schema(*values, namespace, depth)?)),
            Kind::Fixed(_) => members.extend(pick(attributes, "size")),
            _ if attributes.is_empty() => return Ok(kind.keyword().into()),
            _ => {}
        }
        let mut object = self.object(members, attributes);
        let aliases = aliases.iter().map(|alias| relative(alias, namespace));
        object.extend(
            self.aliases(aliases.collect())
                .map(|list| ("aliases".to_owned(), list)),
        );
        Ok(object.into())
    }

    /// Prints a reference to a named type. A name in the null namespace needs a leading dot only if
    /// `namespace` has a type of the same name.
    fn reference(&self, name: &str, namespace: &str) -> Json {
        let shadowed = || {
            self.types
                .names
                .contains_key(&format!("{namespace}.{name}"))
        };
        if name.contains('.') || shadowed() {
            return Json::String(relative(name, namespace));
        }
        name.into()
    }

    fn field(
        &mut self,
        name: &str,
        field: &Field,
        namespace: &str,
        depth: usize,
    ) -> Result<Json, SchemaError> {
        let schema = self.schema(field.type_id, namespace, depth)?;
        let mut members = vec![("name", name.into()), ("type", schema)];
        for key in ["doc", "default", "order"] {
            members.extend(pick(&field.attributes, key));
        }
        members.extend(
            self.aliases(field.aliases.clone())
                .map(|list| ("aliases", list)),
        );
        Ok(self.object(members, &field.attributes).into())
    }

    /// Appends `attributes` to `members`. An attribute that is already a member keeps its position.
    fn object(&self, members: Vec<(&str, Json)>, attributes: &Object) -> Object {
        let mut attributes = attributes.clone();
        if self.style == Style::Normalized {
            attributes.sort_keys();
            attributes.values_mut().for_each(Json::sort);
        }
        let members = members
            .into_iter()
            .map(|(key, value)| (key.to_owned(), value));
        members.chain(attributes).collect()
    }

    fn aliases(&self, mut aliases: Vec<String>) -> Option<Json> {
        if self.style == Style::Normalized {
            aliases.sort();
        }
        (!aliases.is_empty()).then(|| strings(&aliases))
    }
}

/// Returns the shortest name that refers to the full name `name` from inside the namespace
/// `enclosing`.
fn relative(name: &str, enclosing: &str) -> String {
    match split_name(name) {
        (namespace, simple) if namespace == enclosing && primitive(simple).is_none() => {
            simple.to_owned()
        }
        (namespace, simple) => format!("{namespace}.{simple}"),
    }
}

fn pick(attributes: &Object, key: &'static str) -> Option<(&'static str, Json)> {
    Some((key, attributes.get(key)?.clone()))
}

fn strings<'a>(items: impl IntoIterator<Item = &'a String>) -> Json {
    Json::Array(items.into_iter().cloned().map(Json::String).collect())
}
