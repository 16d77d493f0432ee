//! The rule that no error in the server is bare text.
//!
//! The error type of a `Result`, and an associated type `Err` or `Error`, must not be a string or a
//! tuple that has one. Type aliases are not followed. The client crates and test code are exempt.

use std::{fs, path::PathBuf};

use anyhow::{Result, anyhow};
use proc_macro2::{Delimiter, TokenStream, TokenTree};

use super::{files, modules};

const GROUPS: [&str; 7] = [
    "broker",
    "cluster",
    "common",
    "controller",
    "gateway",
    "node",
    "web",
];

pub(crate) fn check() -> Result<Vec<String>> {
    let root = crate::root();
    let mut paths = Vec::new();
    for package in modules::packages()? {
        let is_in = |group: &&str| package.starts_with(root.join("crates").join(group));
        if GROUPS.iter().any(is_in) {
            files::collect(&package.join("src"), &mut paths)?;
        }
    }
    let mut found = Vec::new();
    let mut test_modules = Vec::<PathBuf>::new();
    for path in paths {
        let text = fs::read_to_string(&path)?;
        let tokens = text
            .parse()
            .map_err(|error| anyhow!("{}: {error}", path.display()))?;
        let mut directory = path.with_extension("");
        if directory.ends_with("lib") || directory.ends_with("main") {
            directory.pop();
        }
        let tokens =
            modules::without_tests(tokens, &mut |name| test_modules.push(directory.join(name)));
        found.extend(
            text_errors(tokens)
                .into_iter()
                .map(|error| (path.clone(), error)),
        );
    }
    let mut problems = Vec::new();
    for (path, error) in found {
        let module = path.with_extension("");
        if !test_modules.iter().any(|tests| module.starts_with(tests)) {
            let name = path.strip_prefix(&root)?.display();
            problems.push(format!(
                "{name}: `{error}` is used as an error; define an error type"
            ));
        }
    }
    problems.sort();
    Ok(problems)
}

/// Returns each error type in `tokens` that is text.
fn text_errors(tokens: TokenStream) -> Vec<String> {
    let tokens = Vec::from_iter(tokens);
    let mut found = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        let rest = &tokens[at + 1..];
        let error = match token {
            TokenTree::Group(group) => {
                found.extend(text_errors(group.stream()));
                None
            }
            TokenTree::Ident(word) if word == "Result" || word == "Ok" => second_argument(rest),
            TokenTree::Ident(word) if word == "type" => associated_error(rest),
            _ => None,
        };
        if let Some(error) = error.filter(|error| is_text(error)) {
            found.push(TokenStream::from_iter(error.iter().cloned()).to_string());
        }
    }
    found
}

/// Returns `E` if `tokens` start with `<T, E>` or `::<T, E>`.
fn second_argument(tokens: &[TokenTree]) -> Option<&[TokenTree]> {
    let open = tokens.iter().position(|token| !is_punct(token, ':'))?;
    let tokens = is_punct(&tokens[open], '<').then(|| &tokens[open + 1..])?;
    let mut depth = 0;
    let mut start = None;
    for (at, token) in tokens.iter().enumerate() {
        let closes = is_punct(token, '>') && !(at > 0 && is_punct(&tokens[at - 1], '-'));
        if is_punct(token, '<') {
            depth += 1;
        } else if closes && depth > 0 {
            depth -= 1;
        } else if depth == 0 && (closes || is_punct(token, ',')) {
            if closes || start.is_some() {
                return Some(&tokens[start?..at]);
            }
            start = Some(at + 1);
        }
    }
    None
}

/// Returns `E` if `tokens` start with `Err = E;` or `Error = E;`.
fn associated_error(tokens: &[TokenTree]) -> Option<&[TokenTree]> {
    let [TokenTree::Ident(name), equals, rest @ ..] = tokens else {
        return None;
    };
    let is_error = (name == "Err" || name == "Error") && is_punct(equals, '=');
    rest.split(|token| is_punct(token, ';'))
        .next()
        .filter(|_| is_error)
}

/// Returns whether a type is a string, owned or not, or a tuple that has one.
fn is_text(tokens: &[TokenTree]) -> bool {
    tokens.iter().any(|token| match token {
        TokenTree::Ident(word) => word == "String" || word == "str",
        TokenTree::Group(group) if group.delimiter() == Delimiter::Parenthesis => {
            is_text(&Vec::from_iter(group.stream()))
        }
        _ => false,
    })
}

fn is_punct(token: &TokenTree, character: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == character)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(source: &str) -> usize {
        text_errors(modules::without_tests(source.parse().unwrap(), &mut drop)).len()
    }

    #[test]
    fn every_kind_of_string_is_rejected_as_an_error_type() {
        for source in [
            "fn f() -> Result<(), String> {}",
            "fn f() -> Result<\nBTreeMap<A, B>,\n&'static str,\n> {}",
            "impl A { fn f() -> Option<Result<Box<dyn Fn() -> u8>, Cow<'static, str>>> {} }",
            "type Reply = Result<Result<u8, (Code, String)>, Failure>;",
            "impl FromStr for A { type Err = String; }",
            "fn f() { Ok::<_, String>(()) }",
        ] {
            assert_eq!(count(source), 1, "{source}");
        }
    }

    #[test]
    fn strings_are_accepted_as_success_values_and_as_errors_in_test_code() {
        for source in [
            "fn f() -> Result<String, Failure> {}",
            "fn f() -> io::Result<BTreeMap<u8, String>> {}",
            "fn f(a: io::Result<u8>, b: String) { Ok((a, String::new())) }",
            "type Name = String; // Result<(), String>",
            "#[cfg(test)] mod tests { fn f() -> Result<(), String> {} }",
        ] {
            assert_eq!(count(source), 0, "{source}");
        }
    }
}
