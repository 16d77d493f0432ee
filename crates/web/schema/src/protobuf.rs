//! Protocol Buffers. [`compile`] parses a file, resolves its names, and rewrites ("lowers") it for
//! prost-reflect, which checks field numbers and converts payloads to and from JSON.

mod compare;
mod compile;
mod descriptor;
mod guard;
mod imports;
mod literal;
mod lower;
mod messages;
mod options;
mod parse;
mod print;
mod symbols;
mod to_json;
mod tokens;
mod validate;
mod values;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost::Message;
use prost_reflect::DynamicMessage;

use self::compile::{Compiled, compile};
use self::messages::Messages;
use self::print::{Style, print};
use crate::compatibility::Incompatibility;
use crate::error::{PayloadResult, SchemaError, mismatch};
use crate::framing::Frame;
use crate::json::check_depth;
use crate::limits::DEPTH_MAX;
use crate::source::Reference;

/// Limits on conversion to JSON, which builds a tree that is much larger than the payload.
const DECODED_BYTES_MAX: usize = 1 << 20;
const DECODED_MESSAGES_MAX: usize = 1 << 17;

#[derive(Debug)]
pub(crate) struct Protobuf {
    file: Compiled,
    messages: Messages,
    decodable_bytes: usize,
    /// If the schema imports `Any`: the highest cost of converting one of its messages to JSON (see
    /// `Message::weight`).
    any_weight: Option<usize>,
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
        let pool = file.lowered.parent_pool();
        let weights = messages.table.iter().map(messages::Message::weight);
        let schema = Self {
            decodable_bytes: guard::decodable_bytes(pool),
            any_weight: pool
                .get_message_by_name("google.protobuf.Any")
                .and(weights.max()),
            file,
            messages,
        };
        Ok((canonical, schema))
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
        validate::validate(&self.messages, message, payload).map(drop)
    }

    pub(crate) fn decode(&self, frame: &Frame<'_>) -> PayloadResult<String> {
        let (message, payload) = self.messages.select(frame)?;
        let mut weight = validate::validate(&self.messages, message, payload)?;
        if let Some(heaviest) = self.any_weight {
            // Validation does not count the messages inside an `Any`, so assume the worst case: the
            // most expensive message for every two bytes of payload.
            weight = payload.len() / 2 * heaviest;
        }
        if weight > DECODED_MESSAGES_MAX
            || payload.len() > self.decodable_bytes.min(DECODED_BYTES_MAX)
        {
            return Err(mismatch("the value is too large to convert to JSON"));
        }
        let decoded = DynamicMessage::decode(message.descriptor.clone(), payload);
        to_json::to_json(&decoded.map_err(mismatch)?)
    }

    pub(crate) fn encode(
        &self,
        json: &str,
        name: Option<&str>,
        out: &mut Vec<u8>,
    ) -> PayloadResult {
        let file = &self.file.lowered;
        let descriptor = match name {
            None => file.messages().next(),
            Some(name) => [name, &format!("{}.{name}", file.package_name())]
                .into_iter()
                .filter_map(|name| file.parent_pool().get_message_by_name(name))
                .find(|message| message.parent_file() == *file && !message.is_map_entry()),
        };
        let undefined = || {
            mismatch(format!(
                "the schema has no message {}",
                name.unwrap_or("type")
            ))
        };
        let descriptor = descriptor.ok_or_else(undefined)?;
        messages::put_indexes(&descriptor, out);
        if json.len() > self.decodable_bytes {
            return Err(mismatch("the value is too large to convert from JSON"));
        }
        check_depth(json.as_bytes(), DEPTH_MAX).map_err(mismatch)?;
        let mut parser = serde_json::Deserializer::from_str(json);
        let mut track = serde_path_to_error::Track::new();
        let tracked = serde_path_to_error::Deserializer::new(&mut parser, &mut track);
        let message = DynamicMessage::deserialize(descriptor, tracked).map_err(|error| {
            mismatch(error).within(track.path().to_string().trim_matches(['.', '?']))
        })?;
        parser.end().map_err(mismatch)?;
        message.encode(out).map_err(mismatch)
    }
}
