//! Expands `schemas.in` and `admin.in` into the message types (`messages.rs`) and the list of APIs
//! (`apis.rs`).
//!
//! Each generated encoder and decoder makes one call per field into `src/value.rs`. The generated
//! code has no generics or error paths, which keeps the compile time low.

mod field;
mod syntax;

use std::{env, fs, io, path::PathBuf};

use heck::ToSnakeCase;

use crate::{
    field::Field,
    syntax::{Declaration, Struct},
};

fn main() -> io::Result<()> {
    // The two schema files need no entry: `include_str!` makes Cargo recompile this script when
    // they change, and Cargo reruns a recompiled script.
    println!("cargo::rerun-if-changed=build");
    let files = [include_str!("../schemas.in"), include_str!("../admin.in")];
    let structs = Vec::from_iter(files.into_iter().flat_map(syntax::parse));
    let messages = structs.chunk_by(|_, next| next.head.kind == "struct");
    let apis: String = structs.iter().filter_map(api).collect();
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR"));
    fs::write(out.join("apis.rs"), format!("apis! {{\n{apis}}}"))?;
    fs::write(
        out.join("messages.rs"),
        messages.map(module).collect::<String>(),
    )
}

/// Returns a request's row for the `apis!` macro.
fn api(Struct { head, .. }: &Struct) -> Option<String> {
    let key = head.option("key")?;
    let api = head.name.strip_suffix("Request")?;
    Some(format!("{key} {api} {api}Request {api}Response\n"))
}

/// Returns the module of a message, which is the first of `structs`.
fn module(structs: &[Struct]) -> String {
    let head = &structs[0].head;
    let name = head.name;
    let module = head.name.to_snake_case();
    let (min, max) = head.versions();
    let flexible = head.option("flexible").expect("a first flexible version");
    let definitions: String = structs.iter().map(definition).collect();
    let errors = visit_errors("self", &structs[0], structs);
    format!(
        "pub use {module}::{name};
        pub mod {module} {{
            use super::*;
            impl Message for {name} {{
                const SPEC: &'static MessageSpec = &MessageSpec {{
                    versions: Versions {{ min: {min}, max: {max} }},
                    first_flexible: {flexible},
                    schema: {name}::SCHEMA,
                }};
                #[allow(unused_variables, reason = \"not every message has errors or topics\")]
                fn visit_errors(&mut self, _visit: &mut dyn FnMut(ErrorSite<'_>)) {{
                    let (topic, topic_id) = (\"\", Uuid::nil());
                    {errors}
                }}
            }}
            {definitions}
        }}\n"
    )
}

/// Returns the statements that visit the error codes in `value`, which is of type `of`.
fn visit_errors(value: &str, of: &Struct, structs: &[Struct]) -> String {
    let path = |field: &Declaration| format!("{value}.{}", field.name.to_snake_case());
    let find =
        |is_wanted: &dyn Fn(&Declaration) -> bool| of.fields.iter().find(|field| is_wanted(field));
    let text = |field: &Declaration| match field.has("nullable") {
        true => format!("{}.as_deref().map_or(\"\", |text| text)", path(field)),
        false => format!("&{}", path(field)),
    };
    let statements = of.fields.iter().filter_map(|field| {
        if let Some(prefix @ ("" | "Partition")) = field.name.strip_suffix("ErrorCode") {
            let message = find(&|sibling| sibling.name == format!("{prefix}ErrorMessage"));
            let message = message.map_or("\"\"".to_owned(), text);
            let code = path(field);
            let site =
                format!("ErrorSite {{ code: &mut {code}, message: {message}, topic, topic_id }}");
            return Some(format!("if {code} != 0 {{ _visit({site}); }}"));
        }
        let element = field.kind.strip_prefix("[]")?;
        let row = structs.iter().find(|row| row.head.name == element)?;
        let body = visit_errors("row", row, structs);
        (!body.is_empty()).then(|| format!("for row in &mut {} {{ {body} }}", path(field)))
    });
    let statements: String = statements.collect();
    let topic = find(&|field| field.kind == "string" && field.option("as") == Some("topicName"));
    let topic = topic.map(|field| format!("let topic: &str = {};", text(field)));
    let topic_id = find(&|field| field.kind == "uuid" && field.name == "TopicId");
    let topic_id = topic_id.map(|field| format!("let topic_id = {};", path(field)));
    let scope = topic
        .into_iter()
        .chain(topic_id)
        .filter(|_| !statements.is_empty());
    scope.collect::<String>() + &statements
}

fn definition(Struct { head, fields }: &Struct) -> String {
    let fields: Vec<Field> = fields.iter().map(Field::new).collect();
    let all = |code: fn(&Field) -> String| fields.iter().map(code).collect::<String>();
    format!(
        "#[derive(Clone, Debug, PartialEq)]
        #[non_exhaustive]
        pub struct {name} {{ {declarations} pub unknown_tagged_fields: TaggedFields }}
        impl {name} {{
            const SCHEMA: Schema = &[{schema}];
            {setters} {tags_setter}
        }}
        impl Default for {name} {{
            #[inline]
            fn default() -> Self {{
                Self {{ {defaults} unknown_tagged_fields: TaggedFields::new() }}
            }}
        }}
        impl Nullable for {name} {{}}
        impl Value for {name} {{
            fn write(&self, out: &mut Encoder) {{
                {writes} out.tagged_fields(&[{tag_writes}], &self.unknown_tagged_fields);
            }}
            fn read(&mut self, input: &mut Decoder) {{
                {reads} input.tagged_fields(&mut [{tag_reads}], &mut self.unknown_tagged_fields);
            }}
        }}\n",
        name = head.name,
        declarations = all(|field| format!("pub {}: {},\n", field.name, field.rust_type)),
        schema = all(|field| field.schema()),
        setters = all(|field| setter(&field.name, &field.rust_type)),
        tags_setter = setter("unknown_tagged_fields", "TaggedFields"),
        defaults = all(|field| format!("{}: {},\n", field.name, field.default)),
        writes = all(|field| field.write()),
        tag_writes = all(|field| field.write_tagged().unwrap_or_default()),
        reads = all(|field| field.read()),
        tag_reads = all(|field| field.read_tagged().unwrap_or_default()),
    )
}

fn setter(name: &str, rust_type: &str) -> String {
    let method = name.trim_start_matches('_');
    format!(
        "#[inline] #[must_use]
        pub fn with_{method}(mut self, value: {rust_type}) -> Self {{ self.{name} = value; self }}\n"
    )
}
