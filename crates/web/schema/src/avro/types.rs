//! An Avro schema as a flat table. Types refer to each other by index, so recursion needs no names.

use std::collections::BTreeMap;
use std::ops::Index;

use indexmap::{IndexMap, IndexSet};

use crate::json::Object;

pub(super) type TypeId = usize;

/// The primitive types, which are the first entries of every type table.
pub(super) static PRIMITIVES: [Kind; 8] = [
    Kind::Null,
    Kind::Boolean,
    Kind::Int,
    Kind::Long,
    Kind::Float,
    Kind::Double,
    Kind::Bytes,
    Kind::String,
];

#[derive(Debug)]
pub(crate) struct Types {
    pub(super) table: Vec<Type>,
    pub(super) names: BTreeMap<String, TypeId>,
    /// The first type that the schema itself defines. Earlier types are primitives or come from
    /// references.
    pub(super) first_own: TypeId,
    pub(crate) root: TypeId,
}

#[derive(Debug)]
pub(crate) struct Type {
    pub(super) kind: Kind,
    /// The full name of a record, enum or fixed type.
    pub(super) name: Option<String>,
    /// The type's aliases, as full names.
    pub(super) aliases: Vec<String>,
    /// All other attributes, such as `doc`, `default` and `logicalType`.
    pub(super) attributes: Object,
}

#[derive(Debug, Clone)]
#[repr(u8)] // An explicit tag is cheaper to match on than a niche.
pub(super) enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Fixed(usize),
    Enum(IndexSet<String>),
    Array(TypeId),
    Map(TypeId),
    Union(Vec<TypeId>),
    Record(IndexMap<String, Field>),
}

#[derive(Debug, Clone)]
pub(super) struct Field {
    pub(super) type_id: TypeId,
    pub(super) aliases: Vec<String>,
    /// All other attributes, such as `doc` and `default`.
    pub(super) attributes: Object,
}

impl Types {
    /// Returns the memory of the table and its names. The size of the schema text does not bound
    /// it, because every full name repeats its namespace.
    pub(crate) fn table_bytes(&self) -> usize {
        let all = self.table.iter();
        let names = all.flat_map(|each| each.name.iter().chain(&each.aliases));
        self.table.capacity() * size_of::<Type>() + 2 * names.map(String::capacity).sum::<usize>()
    }
}

impl Index<TypeId> for Types {
    type Output = Type;

    fn index(&self, id: TypeId) -> &Type {
        &self.table[id]
    }
}

impl Type {
    pub(super) fn unnamed(kind: Kind, attributes: Object) -> Self {
        Self {
            kind,
            name: None,
            aliases: Vec::new(),
            attributes,
        }
    }

    /// Returns the type's full name, or its keyword if it has no name. The label is unique among
    /// the branches of a union.
    pub(crate) fn label(&self) -> &str {
        self.name.as_deref().unwrap_or(self.kind.keyword())
    }
}

impl Kind {
    pub(super) fn keyword(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Bytes => "bytes",
            Self::String => "string",
            Self::Fixed(_) => "fixed",
            Self::Enum(_) => "enum",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
            Self::Record(_) => "record",
        }
    }
}

pub(super) fn primitive(name: &str) -> Option<TypeId> {
    PRIMITIVES.iter().position(|kind| kind.keyword() == name)
}

/// Splits a full name into its namespace, which may be empty, and its simple name.
pub(super) fn split_name(name: &str) -> (&str, &str) {
    name.rsplit_once('.').unwrap_or(("", name))
}
