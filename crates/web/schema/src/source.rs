//! The inputs of a parser besides the schema text.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::error::{SchemaError, invalid};

/// A schema language: the `schemaType` of the registry API.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "UPPERCASE")]
pub enum Format {
    /// Apache Avro 1.12.
    #[default]
    Avro,
    /// Protocol Buffers, `proto2`, `proto3`, and editions 2023 and 2024.
    Protobuf,
    /// JSON Schema, drafts 4 to 2020-12.
    Json,
}

/// A schema that another schema depends on.
#[derive(Debug, Clone, Copy)]
pub struct Reference<'a> {
    /// The Avro full name, Protobuf import path or JSON Schema `$ref` URL.
    pub name: &'a str,
    pub text: &'a str,
}

impl Format {
    /// `AVRO`, `PROTOBUF` or `JSON`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Protobuf => "PROTOBUF",
            Self::Json => "JSON",
        }
    }
}

impl fmt::Display for Format {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.as_str())
    }
}

impl FromStr for Format {
    type Err = SchemaError;

    fn from_str(name: &str) -> Result<Self, SchemaError> {
        [Self::Avro, Self::Protobuf, Self::Json]
            .into_iter()
            .find(|format| format.as_str().eq_ignore_ascii_case(name))
            .ok_or_else(|| invalid(format!("schema type {name} is not AVRO, PROTOBUF or JSON")))
    }
}
