//! The import graph of a crate's top-level modules, and the rule that it has no cycle.
//!
//! A path that starts with `crate::`, or reaches the crate root through `super::`, is an edge. A
//! name that `lib.rs` re-exports counts as an import of the module that defines it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
};

use anyhow::{Context, Result, anyhow};
use proc_macro2::{Delimiter, TokenStream, TokenTree};

/// The crates whose top-level modules must not form an import cycle.
const ACYCLIC_CRATES: &[&str] = &["broker", "cli", "config", "server"];

/// Maps each top-level module to the top-level modules that it imports.
type Graph = BTreeMap<String, BTreeSet<String>>;

pub(crate) fn check() -> Result<Vec<String>> {
    let mut problems = Vec::new();
    for name in ACYCLIC_CRATES {
        if let Err(error) = layers(&read_graph(name)?) {
            problems.push(format!("crates/{name}: {error}"));
        }
    }
    Ok(problems)
}

/// Prints each module with its layer and its imports, lowest layer first.
pub(crate) fn print(name: &str) -> Result<()> {
    let graph = read_graph(name)?;
    for (number, layer) in layers(&graph)?.iter().enumerate() {
        for module in layer {
            let imports: Vec<&str> = graph[*module].iter().map(String::as_str).collect();
            println!("{number:>2} {module:<16} {}", imports.join(" "));
        }
    }
    Ok(())
}

fn read_graph(name: &str) -> Result<Graph> {
    let root = crate::root().join("crates").join(name).join("src");
    let (mut paths, mut files) = (Vec::new(), BTreeMap::new());
    super::files::collect(&root, &mut paths)?;
    for path in paths {
        let name = path.strip_prefix(&root)?.with_extension("");
        files.insert(
            name.to_string_lossy().into_owned(),
            fs::read_to_string(path)?,
        );
    }
    build_graph(files)
}

/// Builds the graph from source texts, keyed by their path below `src` without the extension.
fn build_graph(mut files: BTreeMap<String, String>) -> Result<Graph> {
    let lex = |text: &str| text.parse().map_err(|error| anyhow!("tokenize: {error}"));
    let root = files.remove("lib").context("the crate has no lib.rs")?;
    let root_paths = paths(lex(&root)?, 0);
    let mut graph = Graph::new();
    for (file, text) in &files {
        let module = file.split('/').next().unwrap_or(file);
        let imports = graph.entry(module.to_owned()).or_default();
        for (depth, path) in paths(lex(text)?, file.split('/').count()) {
            let supers = path.iter().take_while(|part| *part == "super").count();
            let name = match path.first() {
                Some(first) if first == "crate" => path.get(1),
                _ if supers == depth => path.get(depth),
                _ => None,
            };
            let Some(name) = name else { continue };
            if files.contains_key(name) {
                imports.insert(name.clone());
                continue;
            }
            // A glob on either side may supply the name, so it counts as a match.
            let exports = root_paths.iter().filter(|(_, export)| {
                name == "*"
                    || export
                        .last()
                        .is_some_and(|last| last == name || last == "*")
            });
            let owners = exports.filter_map(|(_, export)| {
                export
                    .iter()
                    .find(|part| *part != "crate" && *part != "self")
            });
            imports.extend(owners.filter(|owner| files.contains_key(*owner)).cloned());
        }
        imports.remove(module);
    }
    Ok(graph)
}

/// Returns every path in `tokens` with the module depth at which it occurs. Use trees are
/// flattened, and the alias in `a::b as c` becomes the last segment.
fn paths(tokens: TokenStream, depth: usize) -> Vec<(usize, Vec<String>)> {
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    let mut found: Vec<(usize, Vec<String>)> = Vec::new();
    let is_word =
        |token: &TokenTree, word| matches!(token, TokenTree::Ident(ident) if ident == word);
    let is_colon =
        |token: &TokenTree| matches!(token, TokenTree::Punct(punct) if punct.as_char() == ':');
    for (at, token) in tokens.iter().enumerate() {
        let (continues, is_module) = match &tokens[..at] {
            [.., first, second] => (
                (is_colon(first) && is_colon(second)) || is_word(second, "as"),
                is_word(first, "mod"),
            ),
            _ => (false, false),
        };
        match token {
            TokenTree::Group(group) => {
                let is_use_tree = continues && group.delimiter() == Delimiter::Brace;
                let (_, prefix) = found.pop_if(|_| is_use_tree).unwrap_or_default();
                for (depth, rest) in paths(group.stream(), depth + usize::from(is_module)) {
                    found.push((depth, [prefix.clone(), rest].concat()));
                }
            }
            TokenTree::Punct(punct) if punct.as_char() != '*' => {}
            _ if is_word(token, "as") => {}
            _ => match found.last_mut() {
                Some((_, path)) if continues && !is_word(token, "crate") => {
                    path.push(token.to_string())
                }
                _ => found.push((depth, vec![token.to_string()])),
            },
        }
    }
    found
}

/// Sorts the modules into layers that import only from lower layers. The error names one cycle.
fn layers(graph: &Graph) -> Result<Vec<Vec<&str>>> {
    let mut left: BTreeSet<&str> = graph.keys().map(String::as_str).collect();
    let mut layers = Vec::new();
    while let Some(&first) = left.first() {
        let next = |module: &str| graph[module].iter().find(|to| left.contains(to.as_str()));
        let layer: Vec<&str> = left
            .iter()
            .copied()
            .filter(|module| next(module).is_none())
            .collect();
        if layer.is_empty() {
            let (mut walk, mut module) = (Vec::new(), first);
            while !walk.contains(&module) {
                walk.push(module);
                module = next(module).map_or(module, String::as_str);
            }
            let cycle: Vec<&str> = walk
                .into_iter()
                .skip_while(|seen| *seen != module)
                .collect();
            return Err(anyhow!("import cycle: {} -> {module}", cycle.join(" -> ")));
        }
        left.retain(|module| !layer.contains(module));
        layers.push(layer);
    }
    Ok(layers)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a crate in which `high` imports `low`, and `low/inner.rs` contains `source`.
    fn cycle(source: &str) -> Option<String> {
        let files = [
            (
                "lib",
                "mod high; mod low; pub use high::{Top, Other as Alias};",
            ),
            ("high", "use crate::low::Bottom;"),
            ("low", "mod inner;"),
            ("low/inner", source),
        ];
        let graph = build_graph(files.map(|(name, text)| (name.into(), text.into())).into());
        layers(&graph.unwrap()).err().map(|error| error.to_string())
    }

    #[test]
    fn every_form_of_import_closes_a_cycle() {
        for source in [
            "use crate::high::Top;",
            "use crate::{low::{a, b}, high::{self, Top}};",
            "use crate::Top;",
            "use crate::Alias;",
            "use crate::*;",
            "fn f(top: crate::Top) {}",
            "fn f() { assert!(crate::high::g()); }",
            "use super::super::Top;",
            "mod nested { use super::super::super::high; }",
        ] {
            assert_eq!(
                cycle(source).as_deref(),
                Some("import cycle: high -> low -> high"),
                "{source}"
            );
        }
    }

    #[test]
    fn comments_strings_and_local_paths_are_not_imports() {
        for source in [
            "/// See [`crate::Top`].\npub(crate) fn high() {}",
            "const S: &str = \"crate::high\"; // crate::high",
            "use super::high;",
            "use crate::low::{high, Top};",
            "mod nested { use super::super::high; }",
        ] {
            assert_eq!(cycle(source), None, "{source}");
        }
    }
}
