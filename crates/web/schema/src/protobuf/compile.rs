//! Compiles a `.proto` file or a serialized descriptor, with its imports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, FileDescriptor, MessageDescriptor};

use super::descriptor::{Element, File, Options, Syntax};
use super::guard::{self, Guard};
use super::imports;
use super::lower::{TextFields, lower};
use super::options::Encoder;
use super::parse::{OPEN_END, parse};
use super::symbols::{FileId, Symbols};
use crate::error::{SchemaError, ensure, invalid};
use crate::limits::{DEPTH_MAX, at_most};
use crate::source::Reference;

type Result<T = ()> = std::result::Result<T, SchemaError>;

/// The file name that Confluent's serializers expect of a schema without a name.
const ROOT_NAME: &str = "default";
const DESCRIPTOR_FILE: &str = "google/protobuf/descriptor.proto";
const META_FILE: &str = "confluent/meta.proto";
const META_OPTION: &str = "confluent.field_meta";
const META_NUMBER: u32 = 1088;
const UNINTERPRETED_OPTION: u32 = 999;

/// The standard options messages of `descriptor.proto`, without extensions. That file has no
/// options itself, so it can be compiled without this pool.
static STANDARD: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let mut compiler = Compiler::default();
    compiler
        .import(DESCRIPTOR_FILE)
        .expect("the built-in file is valid");
    compiler.pool
});

#[derive(Debug)]
pub(super) struct Compiled {
    /// The file as protoc describes it.
    pub(super) declared: File,
    pub(super) syntax: Syntax,
    /// The file and its imports, rewritten by [`lower`] for reading and writing payloads.
    pub(super) lowered: FileDescriptor,
    /// The custom options whose names need a leading dot somewhere in the file.
    pub(super) shadowed: BTreeSet<String>,
    pub(super) texts: TextFields,
}

pub(super) fn compile(text: &str, references: &[Reference<'_>]) -> Result<Compiled> {
    let mut compiler = Compiler {
        references,
        ..Compiler::default()
    };
    let (declared, syntax) = compiler.add(ROOT_NAME, read(text)?)?;
    let lowered = compiler
        .pool
        .get_file_by_name(ROOT_NAME)
        .expect("the file was just added");
    let Compiler {
        shadowed, texts, ..
    } = compiler;
    Ok(Compiled {
        declared,
        syntax,
        lowered,
        shadowed,
        texts,
    })
}

/// Decodes the options of an `element` such as `Field`, with the extensions in `pool`.
pub(super) fn decode_options(
    pool: &DescriptorPool,
    element: &str,
    options: &Options,
) -> Result<DynamicMessage> {
    DynamicMessage::decode(options_message(pool, element), options.encoded.as_slice())
        .map_err(invalid)
}

fn options_message(pool: &DescriptorPool, element: &str) -> MessageDescriptor {
    let pool = pool
        .get_file_by_name(DESCRIPTOR_FILE)
        .map_or_else(|| &*STANDARD, |_| pool);
    pool.get_message_by_name(&format!("google.protobuf.{element}Options"))
        .expect("the built-in file has options for every element")
}

fn read(text: &str) -> Result<File> {
    // Text that is valid base64 must be a descriptor, because every `.proto` statement contains a
    // character outside the base64 alphabet.
    match BASE64_STANDARD.decode(text.trim()) {
        Ok(encoded) => File::decode(encoded.as_slice())
            .map_err(|_| invalid("the text is neither a .proto file nor a base64 descriptor")),
        Err(_) => parse(text),
    }
}

#[derive(Default)]
struct Compiler<'a> {
    references: &'a [Reference<'a>],
    pool: DescriptorPool,
    symbols: Symbols,
    guard: Guard,
    option_values: usize,
    /// The name of each compiled file, indexed by [`FileId`].
    names: Vec<String>,
    /// For each file, the files that importing it makes visible: the file itself and, transitively,
    /// its public imports.
    exports: BTreeMap<String, BTreeSet<FileId>>,
    /// The files whose imports are being compiled.
    stack: Vec<String>,
    shadowed: BTreeSet<String>,
    texts: TextFields,
}

impl Compiler<'_> {
    fn add(&mut self, name: &str, mut file: File) -> Result<(File, Syntax)> {
        name.clone_into(&mut file.name);
        let syntax = file.known_syntax();
        let syntax = syntax
            .ok_or_else(|| invalid("the syntax must be proto2, proto3, or edition 2023 or 2024"))?;
        self.guard.check(&mut file)?;
        self.stack.push(name.to_owned());
        at_most(self.stack.len(), DEPTH_MAX, "levels of imports")?;
        let mut for_types = self.import_all(&file.imports)?;
        // Ignore option imports that are not available. Generated code omits them, so a serializer
        // cannot register them as references.
        let mut available = file.option_imports.clone();
        available.retain(|name| self.reference(name).is_some() || imports::exists(name));
        let mut for_options = self.import_all(&available)?;
        for_options.extend(self.import_meta(&mut file)?);
        self.stack.pop();
        self.link(&mut file, syntax, &mut for_types)?;
        for_options.extend(for_types);
        self.encode_custom_options(&mut file, &for_options)?;
        Ok((file, syntax))
    }

    /// Adds `file` to the pool and to the `visible` files.
    fn link(&mut self, file: &mut File, syntax: Syntax, visible: &mut BTreeSet<FileId>) -> Result {
        let id = self.symbols.declare(file)?;
        self.names.push(file.name.clone());
        let public = file
            .public_imports
            .iter()
            .flat_map(|&at| &self.exports[&file.imports[at as usize]]);
        let exports = public.copied().chain([id]).collect();
        self.exports.insert(file.name.clone(), exports);
        let imports = visible.iter().map(|&id| self.names[id].clone()).collect();
        visible.insert(id);
        self.symbols.visible(visible).link(file)?;
        self.encode_standard_options(file)?;
        let lowered = File {
            imports,
            public_imports: Vec::new(),
            weak_imports: Vec::new(),
            ..lower(file.clone(), syntax, &mut self.texts)?
        };
        self.pool
            .decode_file_descriptor_proto(lowered.encode_to_vec().as_slice())
            .map_err(invalid)
    }

    /// Encodes only the standard options, before the file is lowered. Lowering depends on them,
    /// whereas encoding custom options needs the lowered file.
    fn encode_standard_options(&mut self, file: &mut File) -> Result {
        let mut count = self.option_values;
        file.walk(&mut |scope, element| {
            let (Some(options), element) = element.into_options() else {
                return Ok(());
            };
            if !options.source.is_empty() {
                let mut encoder = Encoder {
                    symbols: None,
                    scope,
                    values: &mut count,
                };
                options.encoded =
                    encoder.encode(&options_message(&STANDARD, element), &options.source)?;
            }
            ensure(
                options.values(UNINTERPRETED_OPTION).next().is_none(),
                "the descriptor has uninterpreted options",
            )
        })?;
        file.walk(&mut |_, mut element| {
            if let Element::Message(message) = &mut element {
                let end = message.number_max() + 1;
                let ranges = message
                    .reserved_ranges
                    .iter_mut()
                    .chain(&mut message.extension_ranges);
                ranges
                    .filter(|range| range.end == OPEN_END)
                    .for_each(|range| range.end = end);
            }
            guard::check_shape(&element)
        })
    }

    fn encode_custom_options(&mut self, file: &mut File, visible: &BTreeSet<FileId>) -> Result {
        let symbols = self.symbols.visible(visible);
        let mut bytes = 0;
        let bytes_max = guard::decodable_bytes(&self.pool);
        file.walk(&mut |scope, element| {
            let (Some(options), element) = element.into_options() else {
                return Ok(());
            };
            let source = std::mem::take(&mut options.source);
            if !source.is_empty() {
                let mut encoder = Encoder {
                    symbols: Some(&symbols),
                    scope,
                    values: &mut self.option_values,
                };
                options.encoded = encoder.encode(&options_message(&self.pool, element), &source)?;
            }
            // Look for shadowed option names only in the root file, because imported files are
            // never printed.
            if self.stack.is_empty() {
                bytes += options.encoded.len();
                ensure(
                    bytes <= bytes_max,
                    "the options are too large for so many extensions",
                )?;
                for (extension, _) in decode_options(&self.pool, element, options)?.extensions() {
                    if symbols.is_shadowed(scope, extension.full_name()) {
                        self.shadowed.insert(extension.full_name().to_owned());
                    }
                }
            }
            Ok(())
        })
    }

    /// Imports `confluent/meta.proto` if the file uses its options, because Kafka Connect's
    /// converter uses them without importing that file.
    fn import_meta(&mut self, file: &mut File) -> Result<Option<FileId>> {
        let mut used = false;
        let mut declared = false;
        file.walk(&mut |_, element| {
            declared |= matches!(&element, Element::Field(field)
                if !field.extendee.is_empty() && field.number.cast_unsigned() == META_NUMBER);
            if let (Some(options), _) = element.into_options() {
                let names_meta = |text: &String| {
                    text.trim_start_matches(['(', '.', ' '])
                        .starts_with("confluent.")
                };
                used |= options.values(META_NUMBER).next().is_some()
                    || options.source.iter().any(names_meta);
            }
            Ok(())
        })?;
        if used
            && !declared
            && self
                .pool
                .all_extensions()
                .all(|each| each.number() != META_NUMBER)
        {
            self.import(META_FILE)?;
        }
        Ok(self.symbols.file_of(META_OPTION))
    }

    /// Imports the named files, and returns the files that become visible.
    fn import_all(&mut self, names: &[String]) -> Result<BTreeSet<FileId>> {
        let mut visible = BTreeSet::new();
        let mut seen = BTreeSet::new();
        for name in names {
            if !seen.insert(name) {
                return Err(invalid(format!("{name} is imported twice")));
            }
            self.import(name)
                .map_err(|error| error.within(format!("import {name}")))?;
            visible.extend(&self.exports[name]);
        }
        Ok(visible)
    }

    fn import(&mut self, name: &str) -> Result {
        ensure(
            self.stack.iter().all(|importer| importer != name),
            "the imports form a cycle",
        )?;
        if self.exports.contains_key(name) {
            return Ok(());
        }
        let file = match (imports::built_in(name), self.reference(name)) {
            (Some(file), _) if name.starts_with("google/protobuf/") => file,
            (_, Some(text)) => read(text)?,
            (Some(file), None) => file,
            (None, None) => return Err(invalid("no reference has this name")),
        };
        self.add(name, file).map(drop)
    }

    fn reference(&self, name: &str) -> Option<&str> {
        let found = self.references.iter().find(|each| each.name == name);
        found.map(|reference| reference.text)
    }
}
