//! The rule that public types have a docstring, and that public fallible functions say when they
//! fail. It covers `crates/`, except for tests and their fixtures.

use anyhow::Result;
use proc_macro2::{Delimiter, TokenStream, TokenTree};

use super::modules;

/// A docstring says when its function fails if it contains one of these, in any case.
const FAILURE_WORDS: &[&str] = &["error", "fail", "refus", "reject"];

/// The derives of clap, which turn a docstring into help text.
const CLAP_DERIVES: &[&str] = &["Args", "Parser", "Subcommand", "ValueEnum"];

/// Modules that are compiled for the tests of other crates.
const FIXTURES: &[&str] = &["testing", "scenarios"];

pub(crate) fn check() -> Result<Vec<String>> {
    let mut problems = Vec::new();
    for package in modules::packages()? {
        let name = package.strip_prefix(crate::root())?;
        if !name.starts_with("crates") {
            continue;
        }
        for (file, tokens) in modules::parse(&modules::read_sources(&package)?)? {
            if !file.split('/').any(|module| FIXTURES.contains(&module)) {
                let locate = |problem| format!("{}/src/{file}.rs: {problem}", name.display());
                problems.extend(undocumented(tokens).into_iter().map(locate));
            }
        }
    }
    problems.sort();
    Ok(problems)
}

/// Describes each item in `tokens` that breaks the rule.
fn undocumented(tokens: TokenStream) -> Vec<String> {
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    let mut problems = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        match token {
            TokenTree::Group(group) => problems.extend(undocumented(group.stream())),
            TokenTree::Ident(word) if word == "pub" => {
                problems.extend(check_item(&attributes(&tokens[..at]), &tokens[at + 1..]));
            }
            _ => {}
        }
    }
    problems
}

/// Returns the attributes that `tokens` ends with. A docstring is a `doc` attribute for each line.
fn attributes(mut tokens: &[TokenTree]) -> Vec<String> {
    let mut found = Vec::new();
    while let [before @ .., TokenTree::Punct(hash), TokenTree::Group(body)] = tokens
        && hash.as_char() == '#'
    {
        found.push(body.stream().to_string());
        tokens = before;
    }
    found
}

/// Checks the item whose tokens after `pub` begin `tokens`.
fn check_item(attributes: &[String], tokens: &[TokenTree]) -> Option<String> {
    let header: Vec<String> = tokens
        .iter()
        .take_while(|token| match token {
            TokenTree::Group(body) => body.delimiter() != Delimiter::Brace,
            _ => !matches!(token, TokenTree::Punct(end) if end.as_char() == ';'),
        })
        .map(TokenTree::to_string)
        .skip_while(|word| matches!(word.as_str(), "const" | "async" | "unsafe"))
        .collect();
    let [kind, name, signature @ ..] = header.as_slice() else {
        return None;
    };
    // A macro takes the docstring from its caller.
    if name == "$" {
        return None;
    }
    let has = |attribute: &str, words: &[&str]| {
        let mut texts = attributes
            .iter()
            .filter_map(|text| text.strip_prefix(attribute));
        texts.any(|text| {
            let text = text.to_lowercase();
            words.iter().any(|word| text.contains(&word.to_lowercase()))
        })
    };
    match kind.as_str() {
        "struct" | "enum" | "trait" | "type"
            if !has("doc", &["="]) && !has("derive", CLAP_DERIVES) =>
        {
            Some(format!("{kind} {name} has no docstring"))
        }
        "fn" if returns_result(signature) && !has("doc", FAILURE_WORDS) => Some(format!(
            "fn {name} does not say when it fails: add an `# Errors` section"
        )),
        _ => None,
    }
}

/// Returns whether the return type in a function's signature names a `Result` other than `fmt`'s.
fn returns_result(signature: &[String]) -> bool {
    let words = signature
        .split(|word| word == "where")
        .next()
        .unwrap_or_default();
    // The last arrow, since a bound such as `F: Fn() -> Result<T>` may precede the parameters.
    let Some(arrow) = words.windows(2).rposition(|pair| pair == ["-", ">"]) else {
        return false;
    };
    let returned = words[arrow..].concat();
    returned.contains("Result<") || (returned.ends_with("::Result") && !returned.contains("fmt::"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(source: &str) -> usize {
        undocumented(source.parse().unwrap()).len()
    }

    #[test]
    fn a_public_type_or_fallible_function_needs_a_docstring() {
        for source in [
            "pub struct A;",
            "//! Of the module.\n#[derive(Debug)] pub enum A { B }",
            "#[doc(hidden)] pub trait A {}",
            "mod a { pub type A = u8; }",
            "/// Reads.\npub async fn a() -> io::Result<u8> {}",
            "impl A { pub fn a(&self) -> BoxFuture<Result<(), E>> {} }",
        ] {
            assert_eq!(problems(source), 1, "{source}");
        }
    }

    #[test]
    fn documented_private_and_infallible_items_pass() {
        for source in [
            "/// An a.\n#[derive(Debug)] pub struct A { pub b: Result<u8, E> }",
            "#[derive(Debug, clap::Args)] pub struct A {}",
            "pub(crate) struct A; pub(super) fn a() -> Result<()> {}",
            "/// Reads.\n///\n/// # Errors\n/// If closed.\npub fn a() -> Result<u8> {}",
            "pub fn a(b: Result<u8, E>) -> u8 {}",
            "pub fn a<F>(f: F) where F: Fn() -> Result<u8> {}",
            "pub fn a() -> fmt::Result {}",
        ] {
            assert_eq!(problems(source), 0, "{source}");
        }
    }
}
