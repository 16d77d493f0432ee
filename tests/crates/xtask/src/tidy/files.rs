//! Per-file checks: module docs, naming, `unsafe`, and the lints of the pure crates.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use proc_macro2::{Delimiter, Group, Spacing, TokenStream, TokenTree};

/// The files that may contain `unsafe`, each with SAFETY comments.
const UNSAFE_FILES: &[&str] = &[
    "crates/broker/storage/src/files/os.rs",
    "crates/node/server/src/exit.rs",
];

/// Crates without I/O, clocks, randomness or hash maps.
const PURE_CRATES: &[&str] = &[
    "broker/replication",
    "cluster/metadata",
    "broker/coordinator",
];

pub(crate) fn check() -> Result<Vec<String>> {
    let root = crate::root();
    let mut sources = Vec::new();
    collect(&root.join("crates"), &mut sources)?;
    collect(&root.join("tests/crates"), &mut sources)?;
    sources.sort();
    let mut problems = Vec::new();
    for path in &sources {
        let name = path
            .strip_prefix(&root)
            .unwrap_or(path)
            .to_string_lossy()
            .into_owned();
        let text = fs::read_to_string(path).with_context(|| format!("read {name}"))?;
        problems.extend(check_file(&name, &text));
    }
    problems.extend(check_pure_lints(&root)?);
    Ok(problems)
}

fn check_file(name: &str, text: &str) -> Vec<String> {
    let mut problems = Vec::new();
    if name.ends_with("/mod.rs") {
        problems.push(format!("{name}: write foo.rs with foo/bar.rs, no mod.rs"));
    }
    if !text.starts_with("//!") {
        problems.push(format!("{name} has no module header (//!)"));
    }
    if text.parse().is_ok_and(names_a_parameter_it) {
        problems.push(format!(
            "{name} has a closure parameter `it`: name it after what it holds"
        ));
    }
    for pattern in text.parse().map(tuple_bindings).unwrap_or_default() {
        problems.push(format!(
            "{name} has `let {pattern} = (..)`: bind one name per `let`"
        ));
    }
    if uses_unsafe(text) && !UNSAFE_FILES.contains(&name) {
        problems.push(format!(
            "{name} is not on the list of files that may use unsafe code"
        ));
    }
    problems
}

/// Returns the pattern of each `let (a, b) = (x, y);` in `tokens`.
fn tuple_bindings(tokens: TokenStream) -> Vec<String> {
    use TokenTree::{Group, Ident, Punct};

    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    let mut patterns = Vec::new();
    for (position, token) in tokens.iter().enumerate() {
        if let Group(group) = token {
            patterns.extend(tuple_bindings(group.stream()));
        }
        if let [Ident(word), Group(names), _, Group(values), Punct(end), ..] = &tokens[position..]
            && word == "let"
            && is_tuple(names)
            && is_tuple(values)
            && end.as_char() == ';'
        {
            patterns.push(names.to_string());
        }
    }
    patterns
}

fn is_tuple(group: &Group) -> bool {
    let is_comma = |token| matches!(token, TokenTree::Punct(punct) if punct.as_char() == ',');
    group.delimiter() == Delimiter::Parenthesis && group.stream().into_iter().any(is_comma)
}

/// Returns whether a closure in `tokens` binds the name `it`, also within a pattern.
fn names_a_parameter_it(tokens: TokenStream) -> bool {
    let mut in_parameters = false;
    let mut expects_operand = true;
    for token in tokens {
        match &token {
            // After an operand, a bar is an operator. `||` has no parameters either way.
            TokenTree::Punct(bar) if bar.as_char() == '|' => {
                in_parameters = !in_parameters && expects_operand;
                expects_operand = bar.spacing() == Spacing::Alone;
                continue;
            }
            _ if in_parameters && mentions_it(token.clone()) => return true,
            TokenTree::Group(group) if names_a_parameter_it(group.stream()) => return true,
            _ => {}
        }
        expects_operand = match &token {
            TokenTree::Punct(punct) => punct.as_char() != '?',
            TokenTree::Ident(word) => word == "move" || word == "async" || word == "return",
            TokenTree::Group(_) | TokenTree::Literal(_) => false,
        };
    }
    false
}

fn mentions_it(token: TokenTree) -> bool {
    match token {
        TokenTree::Group(group) => group.stream().into_iter().any(mentions_it),
        _ => matches!(token, TokenTree::Ident(name) if name == "it"),
    }
}

fn uses_unsafe(text: &str) -> bool {
    // Split the keyword so that this file does not match its own check.
    let word = concat!("un", "safe");
    text.lines().any(|line| {
        let code = line.split("//").next().unwrap_or_default();
        [" {", " fn ", " impl "]
            .iter()
            .any(|after| code.contains(&format!("{word}{after}")))
    })
}

/// Checks that each pure crate's `clippy.toml`, which replaces the root file, repeats its bans and
/// also bans `HashMap`.
fn check_pure_lints(root: &Path) -> Result<Vec<String>> {
    let common = fs::read_to_string(root.join("clippy.toml")).context("read clippy.toml")?;
    // Pure crates do not depend on tokio, so only the bans of `std` items must be repeated.
    let banned: Vec<&str> = common
        .split('"')
        .filter(|word| word.starts_with("std::"))
        .collect();
    let mut problems = Vec::new();
    for name in PURE_CRATES {
        let path = format!("crates/{name}/clippy.toml");
        let Ok(own) = fs::read_to_string(root.join(&path)) else {
            problems.push(format!("{path} is missing: pure crates also ban HashMap"));
            continue;
        };
        let wanted = banned.iter().copied().chain(["std::collections::HashMap"]);
        for method in wanted.filter(|method| !own.contains(method)) {
            problems.push(format!("{path} does not ban {method}"));
        }
    }
    Ok(problems)
}

pub(super) fn collect(directory: &Path, sources: &mut Vec<PathBuf>) -> Result<()> {
    let entries =
        fs::read_dir(directory).with_context(|| format!("list {}", directory.display()))?;
    for entry in entries {
        let path = entry?.path();
        if path.is_dir() {
            collect(&path, sources)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            sources.push(path);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rule_detects_a_violation() {
        assert_eq!(check_file("a.rs", "//! Owns a.\n"), Vec::<String>::new());
        assert!(check_file("a.rs", "fn a() {}\n")[0].contains("head"));
        assert!(check_file("a/mod.rs", "//! A.\n")[0].contains("mod.rs"));
        let code = concat!("//! A.\nfn a() { un", "safe { b() } }\n");
        assert!(check_file("a.rs", code)[0].contains("unsafe"));
    }

    #[test]
    fn a_let_that_binds_a_tuple_of_values_is_found() {
        let count = |code: &str| tuple_bindings(code.parse().unwrap()).len();
        assert_eq!(count("fn f() { let (a, mut b) = (x, y(1, 2)); }"), 1);
        assert_eq!(
            count("let (a, b) = f(x, y); let (c, d) = (x, y).into();"),
            0
        );
        assert_eq!(count("let (Some(a), Some(b)) = (x, y) else { return };"), 0);
    }

    #[test]
    fn a_closure_parameter_named_it_is_found_in_code_only() {
        let is_found = |code: &str| names_a_parameter_it(code.parse().unwrap());
        assert!(is_found("a.map(|it| it.b)"));
        assert!(is_found("assert!(a.all(move |(_, &it)| it))"));
        assert!(is_found("let f = |a, it: u8| a;"));
        assert!(!is_found("a.map(|item| item.b) // |it|"));
        assert!(!is_found("f(a | it, b || it, || it, \"|it|\")"));
    }
}
