//! The files that Confluent's serializers import without registering them as references.
//!
//! protox supplies `google/protobuf/`. `imports.txt` declares `google/type/` and `confluent/`.

const FILES: &str = include_str!("imports.txt");

/// The `.proto` text of the built-in file `name`.
pub(super) fn built_in(name: &str) -> Option<String> {
    let mut files = FILES
        .split("\n== ")
        .skip(1)
        .filter_map(|file| file.split_once('\n'));
    let (_, declarations) = files.find(|(path, _)| *path == name)?;
    let package = name.rsplit_once('/')?.0.replace('/', ".");
    Some(format!(
        "syntax = \"proto3\"; package {package};\n{declarations}"
    ))
}
