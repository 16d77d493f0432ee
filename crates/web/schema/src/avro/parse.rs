//! Builds the type table from an Avro schema's JSON, keeping every attribute.

use std::collections::{BTreeMap, BTreeSet};

use indexmap::{IndexMap, IndexSet};

use super::types::{Field, Kind, PRIMITIVES, Type, TypeId, Types, primitive, split_name};
use crate::error::{SchemaError, invalid};
use crate::json::{Json, Object};
use crate::limits::{AVRO_DEPTH_MAX, ELEMENTS_MAX, NAME_BYTES_MAX, at_most};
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
        forward: IndexMap::new(),
    };
    // Parse each distinct text once: one schema may be referenced under several names, one for each
    // type that it defines.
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
    /// The types that were used before their definition, each with the error to report if it is
    /// never defined.
    forward: IndexMap<String, (TypeId, SchemaError)>,
}

impl Parser {
    fn document(&mut self, text: &str) -> Result<TypeId> {
        let json = Json::parse_nested(&without_comments(text), AVRO_DEPTH_MAX);
        let root = self.schema(json.map_err(invalid)?, "")?;
        let mut forward = self.forward.drain(..);
        match forward.find(|(name, _)| !self.names.contains_key(name)) {
            Some((_, (_, error))) => Err(error),
            None => Ok(root),
        }
    }

    fn schema(&mut self, json: Json, namespace: &str) -> Result<TypeId> {
        match json {
            Json::String(name) => self.resolve(&name, namespace),
            Json::Array(branches) => self.union(branches, namespace),
            Json::Object(object) => self.object(*object, namespace),
            other => Err(invalid(format!("expected a type, found {other}"))),
        }
    }

    /// Looks up a type by name. As in Avro's Java library, a simple name falls back to the null
    /// namespace, and a type may be defined after its first use.
    fn resolve(&mut self, name: &str, namespace: &str) -> Result<TypeId> {
        let full_name = qualify(name, namespace);
        let known = primitive(name)
            .or_else(|| {
                self.names
                    .get(&full_name)
                    .or_else(|| self.names.get(name))
                    .copied()
            })
            .or_else(|| self.forward.get(&full_name).map(|(id, _)| *id));
        if let Some(id) = known {
            return Ok(id);
        }
        let id = self.add_named(&full_name)?;
        self.forward.insert(
            full_name,
            (id, invalid(format!("type {name} is not defined"))),
        );
        Ok(id)
    }

    /// Calls `parse`, and prefixes its errors with `element`. That includes the errors for forward
    /// references, which are reported later.
    fn within<T>(
        &mut self,
        element: &str,
        parse: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        let earlier = self.forward.len();
        let parsed = parse(self).map_err(|error| error.within(element));
        for (_, error) in self.forward[earlier..].values_mut() {
            *error = std::mem::replace(error, SchemaError::Invalid(String::new())).within(element);
        }
        parsed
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
        let (namespace, simple) = split_name(&name);
        check_name(simple)?;
        let aliases = take_aliases(&mut object)?;
        self.aliases += aliases.len();
        at_most(self.aliases, ELEMENTS_MAX, "aliases")?;
        let earlier = self.names.get(&name).copied();
        let redefined = || invalid(format!("type {name} is already defined"));
        if primitive(&name).is_some() {
            return Err(redefined());
        }
        // The type is defined before its fields are parsed, because they may refer to it.
        let id = match earlier.or_else(|| self.forward.get(&name).map(|(id, _)| *id)) {
            Some(id) => id,
            None => self.add_named(&name)?,
        };
        self.names.insert(name.clone(), id);
        let kind = self.within(&format!("{keyword} {simple}"), |parser| match keyword {
            "enum" => symbols(&mut object),
            "fixed" => size(&object),
            _ => parser.fields(&mut object, namespace),
        })?;
        if keyword == "error" {
            object.insert("type".to_owned(), keyword.into());
        }
        object.shrink_to_fit();
        let aliases = aliases.iter().map(|alias| qualify(alias, namespace));
        let defined = Type {
            kind,
            name: Some(name.clone()),
            aliases: aliases.collect(),
            attributes: object,
        };
        match earlier {
            None => self.table[id] = defined,
            Some(_) if self.equal(&self.table[id], &defined) => {}
            Some(_) => return Err(redefined()),
        }
        Ok(id)
    }

    /// Returns whether two definitions of one name are equal apart from docs and aliases. Avro's
    /// Java library accepts such a duplicate.
    fn equal(&self, left: &Type, right: &Type) -> bool {
        let same = |&left: &TypeId, &right: &TypeId| {
            let types = (&self.table[left], &self.table[right]);
            left == right || (types.0.name.is_none() && self.equal(types.0, types.1))
        };
        let properties = |left: &Object, right: &Object| {
            let within = |left: &Object, right: &Object| {
                left.iter()
                    .all(|(key, value)| key == "doc" || right.get(key) == Some(value))
            };
            within(left, right) && within(right, left)
        };
        let contents = match (&left.kind, &right.kind) {
            (Kind::Enum(left), Kind::Enum(right)) => left.iter().eq(right),
            (Kind::Array(left), Kind::Array(right)) | (Kind::Map(left), Kind::Map(right)) => {
                same(left, right)
            }
            (Kind::Union(left), Kind::Union(right)) => {
                left.len() == right.len()
                    && left
                        .iter()
                        .zip(right)
                        .all(|(left, right)| same(left, right))
            }
            (Kind::Record(left), Kind::Record(right)) => {
                left.keys().eq(right.keys())
                    && left.values().zip(right.values()).all(|(left, right)| {
                        same(&left.type_id, &right.type_id)
                            && properties(&left.attributes, &right.attributes)
                    })
            }
            (left, right) => left.keyword() == right.keyword(),
        };
        contents && left.name == right.name && properties(&left.attributes, &right.attributes)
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
            let field = self.within(&format!("field {name}"), |parser| {
                parser.field(*object, namespace)
            })?;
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

    fn add_named(&mut self, name: &str) -> Result<TypeId> {
        at_most(name.len(), NAME_BYTES_MAX, "bytes in a name")?;
        self.add(Type {
            name: Some(name.to_owned()),
            ..Type::unnamed(Kind::Null, Object::new())
        })
    }

    fn add(&mut self, new: Type) -> Result<TypeId> {
        self.table.push(new);
        at_most(self.table.len(), ELEMENTS_MAX, "types")?;
        Ok(self.table.len() - 1)
    }
}

/// Blanks out `//` and `/* */` comments, which Avro's Java library allows.
fn without_comments(text: &str) -> Vec<u8> {
    let mut bytes = text.as_bytes().to_vec();
    let mut at = 0;
    let mut in_string = false;
    while at < bytes.len() {
        let comment = match (&bytes[at..], in_string) {
            ([b'/', b'/', ..], false) => text[at..].find(['\n', '\r']).unwrap_or(text.len() - at),
            ([b'/', b'*', ..], false) => match text[at + 2..].find("*/") {
                Some(length) => length + 4,
                None => break,
            },
            _ => 0,
        };
        bytes[at..at + comment].fill(b' ');
        in_string ^= bytes[at] == b'"';
        at += if in_string && bytes[at] == b'\\' {
            2
        } else {
            comment.max(1)
        };
    }
    bytes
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

/// Checks that a name is valid. Accepts letters of any script, as Avro's Java library does.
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
