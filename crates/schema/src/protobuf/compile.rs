//! Compiles a `.proto` file or a serialized descriptor, with its imports, into a descriptor pool.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{DescriptorPool, FileDescriptor};
use protox::file::{File, FileResolver, GoogleFileResolver};

use super::guard::{self, Guard, NESTING_MAX};
use super::imports;
use crate::error::{SchemaError, invalid};
use crate::limits::at_most;
use crate::source::Reference;

/// The file name that Confluent's serializers expect of a schema without a name.
const ROOT_NAME: &str = "default";
/// Locating errors is slow in larger files, so their errors name only the element.
const LOCATED_BYTES_MAX: usize = 32 << 10;

/// Whether descriptors keep source locations, which add line numbers to errors.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Locations {
    Keep,
    Drop,
}

pub(super) fn compile(
    text: &str,
    references: &[Reference<'_>],
    locations: Locations,
) -> Result<FileDescriptor, SchemaError> {
    let pool = DescriptorPool::new();
    let mut compiler = Compiler {
        pool,
        references,
        locations,
        guard: Guard::default(),
        stack: Vec::new(),
    };
    compiler.add(ROOT_NAME, text)?;
    Ok(compiler
        .pool
        .get_file_by_name(ROOT_NAME)
        .expect("the file was just added"))
}

struct Compiler<'a> {
    pool: DescriptorPool,
    references: &'a [Reference<'a>],
    locations: Locations,
    guard: Guard,
    /// The files whose imports are being compiled.
    stack: Vec<String>,
}

impl Compiler<'_> {
    fn add(&mut self, name: &str, text: &str) -> Result<(), SchemaError> {
        // Every `.proto` statement contains a character outside the base64 alphabet.
        let Ok(mut encoded) = BASE64_STANDARD.decode(text.trim()) else {
            guard::check_source(text)?;
            let mut file =
                FileDescriptorProto::from(File::from_source(name, text).map_err(located)?);
            let locations = file.source_code_info.take();
            self.guard.check(&file, true)?;
            if self.locations == Locations::Keep && text.len() <= LOCATED_BYTES_MAX {
                file.source_code_info = locations;
            }
            return self.add_parsed(file);
        };
        // Only the encoded form holds custom options, so it is renamed by appending a field.
        prost::encoding::string::encode(1, &name.to_owned(), &mut encoded);
        let file = FileDescriptorProto::decode(encoded.as_slice())
            .map_err(|_| invalid("the text is neither a .proto file nor a base64 descriptor"))?;
        self.guard.check(&file, false)?;
        self.add_imports(&file)?;
        self.pool
            .decode_file_descriptor_proto(encoded.as_slice())
            .map_err(invalid)
    }

    fn add_parsed(&mut self, file: FileDescriptorProto) -> Result<(), SchemaError> {
        self.add_imports(&file)?;
        self.pool.add_file_descriptor_proto(file).map_err(located)
    }

    fn add_imports(&mut self, file: &FileDescriptorProto) -> Result<(), SchemaError> {
        self.stack.push(file.name().to_owned());
        at_most(self.stack.len(), NESTING_MAX, "levels of imports")?;
        for (index, name) in file.dependency.iter().enumerate() {
            if file.dependency[..index].contains(name) {
                return Err(invalid(format!("{name} is imported twice")));
            }
            self.import(name)
                .map_err(|error| error.within(format!("import {name}")))?;
        }
        self.stack.pop();
        Ok(())
    }

    fn import(&mut self, name: &str) -> Result<(), SchemaError> {
        if self.stack.iter().any(|importer| importer == name) {
            Err(invalid("the imports form a cycle"))
        } else if self.pool.get_file_by_name(name).is_some() {
            Ok(())
        } else if let Ok(file) = GoogleFileResolver::new().open_file(name) {
            self.add_parsed(FileDescriptorProto {
                source_code_info: None,
                ..file.into()
            })
        } else if let Some(reference) = self.references.iter().find(|each| each.name == name) {
            self.add(name, reference.text)
        } else if let Some(text) = imports::built_in(name) {
            self.add(name, &text)
        } else {
            Err(invalid("no reference has this name"))
        }
    }
}

/// The libraries' `Debug` output is `file:line:column: message`.
fn located(error: impl std::fmt::Debug) -> SchemaError {
    let text = format!("{error:?}");
    invalid(
        text.strip_prefix(&format!("{ROOT_NAME}:"))
            .unwrap_or(&text)
            .trim_start(),
    )
}
