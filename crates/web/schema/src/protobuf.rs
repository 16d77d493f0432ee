//! Protocol Buffers. [`compile`] parses a file, resolves its names, and rewrites ("lowers") it for
//! prost-reflect, which checks field numbers. Payloads are read and written with a table of [`Messages`].

mod compare;
mod compile;
mod descriptor;
mod from_json;
mod guard;
mod imports;
mod literal;
mod lower;
mod messages;
mod options;
mod parse;
mod print;
mod scalar;
mod symbols;
mod to_json;
mod tokens;
mod validate;
mod values;
mod well_known;
mod wire;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost::Message;

use self::compile::{Compiled, compile};
use self::messages::Messages;
use self::print::{Style, print};
use crate::compatibility::Incompatibility;
use crate::error::{PayloadResult, SchemaError, mismatch};
use crate::framing::Frame;
use crate::input::Utf8;
use crate::json::Json;
use crate::limits::OUTPUT_BYTES_MAX;
use crate::source::Reference;

/// The longest text that is converted. It may have the whitespace that the output lacks.
const JSON_BYTES_MAX: usize = 2 * OUTPUT_BYTES_MAX;

#[derive(Debug)]
pub(crate) struct Protobuf {
    file: Compiled,
    messages: Messages,
}

impl Protobuf {
    /// Returns the canonical text and the schema. The schema is always compiled from that text, so
    /// a descriptor and its `.proto` source give the same result.
    pub(crate) fn parse(
        text: &str,
        references: &[Reference<'_>],
    ) -> Result<(String, Self), SchemaError> {
        let mut file = compile(text, references)?;
        let mut canonical = print(&file, Style::Canonical)?;
        if canonical != text {
            file = compile(&canonical, references)?;
            canonical = print(&file, Style::Canonical)?;
        }
        let messages = Messages::new(&file)?;
        Ok((canonical, Self { file, messages }))
    }

    /// An upper bound of the memory of the declarations, those of the imports included.
    pub(crate) fn pool_bytes(&self) -> usize {
        const DECLARATION_BYTES: usize = 2048;
        let pool = self.file.lowered.parent_pool();
        // Estimate the memory of the names too: every declaration holds copies of its full name,
        // which includes its parent's name.
        let scope =
            |name: &str, members: usize| (1 + members) * (DECLARATION_BYTES + 4 * name.len());
        let messages = pool.all_messages();
        let messages = messages.map(|message| {
            scope(
                message.full_name(),
                message.fields().len() + message.oneofs().len(),
            )
        });
        let enums = pool
            .all_enums()
            .map(|enumeration| scope(enumeration.full_name(), enumeration.values().len()));
        let services = pool
            .services()
            .map(|service| scope(service.full_name(), service.methods().len()));
        let extensions = pool
            .all_extensions()
            .map(|extension| scope(extension.full_name(), 0));
        let files = pool.file_descriptor_protos();
        let files = files.map(|file| DECLARATION_BYTES + 8 * file.encoded_len());
        let declarations = messages.chain(enums).chain(services).chain(extensions);
        declarations.chain(files).sum::<usize>() + 8 * self.file.declared.encoded_len()
    }

    pub(crate) fn normalized(&self) -> Option<String> {
        print(&self.file, Style::Normalized).ok()
    }

    pub(crate) fn without_extensions(&self) -> Option<String> {
        print(&self.file, Style::WithoutExtensions).ok()
    }

    pub(crate) fn serialized(&self) -> String {
        BASE64_STANDARD.encode(self.file.declared.encode_to_vec())
    }

    pub(crate) fn compare(&self, writer: &Self) -> Vec<Incompatibility> {
        compare::compare(&self.file, &writer.file)
    }

    pub(crate) fn message_name(&self, frame: &Frame<'_>) -> Option<String> {
        let (message, _) = self.messages.select(frame).ok()?;
        Some(message.descriptor.full_name().to_owned())
    }

    pub(crate) fn validate(&self, frame: &Frame<'_>) -> PayloadResult {
        let (message, payload) = self.messages.select(frame)?;
        validate::validate(&self.messages, message, payload, 1, Utf8::Required)
    }

    pub(crate) fn decode(&self, frame: &Frame<'_>) -> PayloadResult<String> {
        let (message, payload) = self.messages.select(frame)?;
        to_json::to_json(&self.messages, message, payload)
    }

    pub(crate) fn encode(
        &self,
        json: &str,
        name: Option<&str>,
        out: &mut Vec<u8>,
    ) -> PayloadResult {
        if json.len() > JSON_BYTES_MAX {
            return Err(mismatch("the value is too large to convert from JSON"));
        }
        from_json::from_json(&self.messages, &Json::parse_form(json)?, name, out)
    }
}
