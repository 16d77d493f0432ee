//! The files that Confluent's serializers import without registering them as references.
//!
//! prost-reflect supplies the well-known types, and `imports.txt` declares the rest.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use prost::Message;
use prost_reflect::DescriptorPool;

use super::descriptor::File;
use super::parse::parse;

static TEXTS: LazyLock<BTreeMap<&str, &str>> = LazyLock::new(|| {
    let files = include_str!("imports.txt").split("\n== ").skip(1);
    files.filter_map(|file| file.split_once('\n')).collect()
});

pub(super) fn exists(name: &str) -> bool {
    TEXTS.contains_key(name) || DescriptorPool::global().get_file_by_name(name).is_some()
}

pub(super) fn built_in(name: &str) -> Option<File> {
    let Some(text) = TEXTS.get(name) else {
        let file = DescriptorPool::global().get_file_by_name(name)?;
        return File::decode(file.encode_to_vec().as_slice()).ok();
    };
    if text.starts_with("syntax") {
        return parse(text).ok();
    }
    let package = name.rsplit_once('/')?.0.replace('/', ".");
    parse(&format!("syntax = \"proto3\"; package {package};\n{text}")).ok()
}
