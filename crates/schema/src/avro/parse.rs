//! Builds the type table from an Avro schema's JSON, keeping every attribute.

use std::collections::{BTreeMap, BTreeSet};

use indexmap::{IndexMap, IndexSet};

use super::types::{Field, Kind, PRIMITIVES, Type, TypeId, Types, primitive, split_name};
use crate::error::{SchemaError, invalid};
use crate::json::{Json, Object};
use crate::limits::{ELEMENTS_MAX, NAME_BYTES_MAX, at_most};
use crate::source::Reference;

type Result<T> = std::result::Result<T, SchemaError>;

pub(crate) fn parse(text: &str, references: &[Reference<'_>]) -> Result<Types> {
    let primitives = PRIMITIVES
        .iter()
        .map(|kind| Type::unnamed(kind.clone(), Object::new()));
    let mut parser = Parser {
        table: primitives.collect(),
        names: BTreeMap::new(),
        aliases: 0,
    };
    // One schema may be referenced under several names, one for each type that it defines.
    let mut texts = BTreeSet::new();
    for Reference { name, text } in references.iter().filter(|each| texts.insert(each.text)) {
        parser
            .document(text)
            .map_err(|error| error.within(format!("reference {name}")))?;
    }
    let first_own = parser.table.len();
    let root = parser.document(text)?;
    Ok(Types {
        table: parser.table,
        names: parser.names,
        first_own,
        root,
    })
}

struct Parser {
    table: Vec<Type>,
    names: BTreeMap<String, TypeId>,
    aliases: usize,
}

impl Parser {
    fn document(&mut self, text: &str) -> Result<TypeId> {
        self.schema(Json::parse(text.as_bytes()).map_err(invalid)?, "")
    }

    fn schema(&mut self, json: Json, namespace: &str) -> Result<TypeId> {
        match json {
            Json::String(name) => self.resolve(&name, namespace),
            Json::Array(branches) => self.union(branches, namespace),
            Json::Object(object) => self.object(*object, namespace),
            other => Err(invalid(format!("expected a type, found {other}"))),
        }
    }

    /// As in Avro's Java library, a simple name falls back to the null namespace.
    fn resolve(&self, name: &str, namespace: &str) -> Result<TypeId> {
        let named = |name: &str| self.names.get(name).copied();
        primitive(name)
            .or_else(|| named(&qualify(name, namespace)))
            .or_else(|| named(name))
            .ok_or_else(|| invalid(format!("type {name} is not defined")))
    }

    fn union(&mut self, branches: Vec<Json>, namespace: &str) -> Result<TypeId> {
        let mut labels = BTreeSet::new();
        let mut ids = Vec::new();
        for branch in branches {
            let id = self.schema(branch, namespace)?;
            let label = self.table[id].label();
            if matches!(self.table[id].kind, Kind::Union(_)) {
                return Err(invalid("a union cannot directly contain a union"));
            }
            if !labels.insert(label.to_owned()) {
                return Err(invalid(format!("the union contains {label} twice")));
            }
            ids.push(id);
        }
        self.add(Type::unnamed(Kind::Union(ids), Object::new()))
    }

    fn object(&mut self, mut object: Object, namespace: &str) -> Result<TypeId> {
        let keyword = take_string(&mut object, "type")?;
        let kind = match keyword.as_str() {
            "record" | "error" | "enum" | "fixed" => {
                return self.named(&keyword, object, namespace);
            }
            "array" => Kind::Array(self.schema(take(&mut object, "items")?, namespace)?),
            "map" => Kind::Map(self.schema(take(&mut object, "values")?, namespace)?),
            name => match primitive(name) {
                Some(id) if !object.is_empty() => PRIMITIVES[id].clone(),
                _ => return self.resolve(name, namespace),
            },
        };
        self.add(Type::unnamed(kind, object))
    }

    fn named(&mut self, keyword: &str, mut object: Object, enclosing: &str) -> Result<TypeId> {
        let declared = object.shift_remove("namespace");
        let namespace = declared
            .as_ref()
            .and_then(Json::as_str)
            .unwrap_or(enclosing);
        let name = qualify(&take_string(&mut object, "name")?, namespace);
        at_most(name.len(), NAME_BYTES_MAX, "bytes in a name")?;
        let (namespace, simple) = split_name(&name);
        check_name(simple)?;
        let aliases = take_aliases(&mut object)?;
        self.aliases += aliases.len();
        at_most(self.aliases, ELEMENTS_MAX, "aliases")?;
        // The type is defined before its fields are parsed, because they may refer to it.
        let id = self.add(Type {
            name: Some(name.clone()),
            aliases: aliases
                .iter()
                .map(|alias| qualify(alias, namespace))
                .collect(),
            ..Type::unnamed(Kind::Null, Object::new())
        })?;
        if primitive(&name).is_some() || self.names.insert(name.clone(), id).is_some() {
            return Err(invalid(format!("type {name} is already defined")));
        }
        let kind = match keyword {
            "enum" => symbols(&mut object),
            "fixed" => size(&object),
            _ => self.fields(&mut object, namespace),
        };
        self.table[id].kind = kind.map_err(|error| error.within(format!("{keyword} {simple}")))?;
        if keyword == "error" {
            object.insert("type".to_owned(), keyword.into());
        }
        object.shrink_to_fit();
        self.table[id].attributes = object;
        Ok(id)
    }

    fn fields(&mut self, record: &mut Object, namespace: &str) -> Result<Kind> {
        let mut fields = IndexMap::new();
        for field in take_array(record, "fields")? {
            let Json::Object(mut object) = field else {
                return Err(invalid("a field must be an object"));
            };
            let name = take_string(&mut object, "name")?;
            check_name(&name)?;
            if fields.contains_key(&name) {
                return Err(invalid(format!("field {name} is defined twice")));
            }
            let field = self.field(*object, namespace);
            let field = field.map_err(|error| error.within(format!("field {name}")))?;
            fields.insert(name, field);
        }
        Ok(Kind::Record(fields))
    }

    fn field(&mut self, mut attributes: Object, namespace: &str) -> Result<Field> {
        let type_id = self.schema(take(&mut attributes, "type")?, namespace)?;
        let aliases = take_aliases(&mut attributes)?;
        if attributes.contains_key("order") {
            match take_string(&mut attributes, "order")?
                .to_lowercase()
                .as_str()
            {
                "ascending" => {}
                order @ ("descending" | "ignore") => {
                    attributes.insert("order".to_owned(), order.into());
                }
                order => return Err(invalid(format!("unknown sort order {order}"))),
            }
        }
        attributes.shrink_to_fit();
        Ok(Field {
            type_id,
            aliases,
            attributes,
        })
    }

    fn add(&mut self, new: Type) -> Result<TypeId> {
        self.table.push(new);
        at_most(self.table.len(), ELEMENTS_MAX, "types")?;
        Ok(self.table.len() - 1)
    }
}

fn symbols(object: &mut Object) -> Result<Kind> {
    let mut symbols = IndexSet::new();
    for symbol in take_strings(object, "symbols")? {
        check_name(&symbol)?;
        if let Some(symbol) = symbols.replace(symbol) {
            return Err(invalid(format!("symbol {symbol} is defined twice")));
        }
    }
    match object.get("default").and_then(Json::as_str) {
        Some(default) if !symbols.contains(default) => {
            Err(invalid(format!("the default {default} is not a symbol")))
        }
        _ => Ok(Kind::Enum(symbols)),
    }
}

fn size(object: &Object) -> Result<Kind> {
    let size = object.get("size").and_then(Json::number::<i32>);
    let size = size.and_then(|size| usize::try_from(size).ok());
    size.map(Kind::Fixed)
        .ok_or_else(|| invalid("\"size\" must be a non-negative integer"))
}

fn qualify(name: &str, namespace: &str) -> String {
    let prefix = if name.contains('.') { "" } else { namespace };
    format!("{prefix}.{name}")
        .trim_start_matches('.')
        .to_owned()
}

/// Accepts letters of any script, as Avro's Java library does.
fn check_name(name: &str) -> Result<()> {
    at_most(name.len(), NAME_BYTES_MAX, "bytes in a name")?;
    if name.starts_with(|first: char| first.is_alphabetic() || first == '_')
        && name
            .chars()
            .all(|each| each.is_alphanumeric() || each == '_')
    {
        return Ok(());
    }
    Err(invalid(format!("{name:?} is not a valid name")))
}

fn take(object: &mut Object, key: &str) -> Result<Json> {
    object
        .shift_remove(key)
        .ok_or_else(|| invalid(format!("{key:?} is missing")))
}

fn take_string(object: &mut Object, key: &str) -> Result<String> {
    match take(object, key)? {
        Json::String(text) => Ok(text),
        _ => Err(invalid(format!("{key:?} must be a string"))),
    }
}

fn take_array(object: &mut Object, key: &str) -> Result<Vec<Json>> {
    match take(object, key)? {
        Json::Array(items) => Ok(items),
        _ => Err(invalid(format!("{key:?} must be an array"))),
    }
}

fn take_strings(object: &mut Object, key: &str) -> Result<Vec<String>> {
    let items = take_array(object, key)?;
    let strings: Option<_> = items
        .iter()
        .map(|item| item.as_str().map(str::to_owned))
        .collect();
    strings.ok_or_else(|| invalid(format!("{key:?} must contain only strings")))
}

fn take_aliases(object: &mut Object) -> Result<Vec<String>> {
    if !object.contains_key("aliases") {
        return Ok(Vec::new());
    }
    let aliases = take_strings(object, "aliases")?;
    let longest = aliases.iter().map(String::len).max().unwrap_or(0);
    at_most(longest, NAME_BYTES_MAX, "bytes in a name")?;
    Ok(aliases)
}
