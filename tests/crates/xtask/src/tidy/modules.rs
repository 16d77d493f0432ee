//! The import graph of a crate's top-level modules, and the rule that it has no cycle.
//!
//! A path that starts with `crate::`, or reaches the crate root through `super::`, is an edge. A
//! name that the crate root re-exports counts as an import of the module that defines it. Code under
//! `#[cfg(test)]` does not count, since a test may drive a module through those above it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Result, anyhow, ensure};
use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};

/// Maps each top-level module to those that it imports, each with the first import that does so.
type Graph = BTreeMap<String, BTreeMap<String, String>>;

pub(crate) fn check() -> Result<Vec<String>> {
    let mut problems = Vec::new();
    for package in packages()? {
        let name = package.strip_prefix(crate::root())?.display();
        for cycle in cycles(&read_graph(&package)?) {
            problems.push(format!("{name}: {cycle}"));
        }
    }
    problems.sort();
    Ok(problems)
}

/// Returns the directory of each crate in `crates/*/` and `tests/crates/`.
pub(super) fn packages() -> Result<Vec<PathBuf>> {
    let mut parents = vec![crate::root().join("tests/crates")];
    for group in fs::read_dir(crate::root().join("crates"))? {
        parents.push(group?.path());
    }
    let mut packages = Vec::new();
    for parent in parents {
        for entry in fs::read_dir(parent)? {
            packages.push(entry?.path());
        }
    }
    packages.retain(|package| package.join("src").is_dir());
    Ok(packages)
}

/// Prints each module with its layer and its imports, lowest layer first.
pub(crate) fn print(name: &str) -> Result<()> {
    let package = packages()?.into_iter().find(|path| path.ends_with(name));
    let graph = read_graph(&package.ok_or_else(|| anyhow!("no crate is named {name}"))?)?;
    let mut left: BTreeSet<&String> = graph.keys().collect();
    for number in 0.. {
        let is_lowest = |module: &&String| graph[*module].keys().all(|to| !left.contains(to));
        let layer: Vec<&String> = left.iter().copied().filter(is_lowest).collect();
        if layer.is_empty() {
            break;
        }
        for module in layer {
            let imports: Vec<&str> = graph[module].keys().map(String::as_str).collect();
            println!("{number:>2} {module:<16} {}", imports.join(" "));
            left.remove(module);
        }
    }
    ensure!(left.is_empty(), "{}", cycles(&graph).join("\n"));
    Ok(())
}

fn read_graph(package: &Path) -> Result<Graph> {
    let root = package.join("src");
    let (mut paths, mut files) = (Vec::new(), BTreeMap::new());
    super::files::collect(&root, &mut paths)?;
    for path in paths {
        let name = path.strip_prefix(&root)?.with_extension("");
        files.insert(
            name.to_string_lossy().into_owned(),
            fs::read_to_string(path)?,
        );
    }
    build_graph(&files)
}

/// Builds the graph from source texts, keyed by their path below `src` without the extension.
fn build_graph(sources: &BTreeMap<String, String>) -> Result<Graph> {
    let (mut files, mut root_paths) = (BTreeMap::new(), Vec::new());
    // The directories of test modules. Parents sort before their children, and the roots go first.
    let mut skipped = vec!["bin/".to_owned()];
    let is_root = |file: &str| file == "lib" || file == "main";
    let (roots, others): (Vec<_>, Vec<_>) = sources.iter().partition(|(file, _)| is_root(file));
    for (file, text) in roots.into_iter().chain(others) {
        let directory = format!("{file}/");
        if skipped.iter().any(|tests| directory.starts_with(tests)) {
            continue;
        }
        let tokens = text.parse().map_err(|error| anyhow!("{file}: {error}"))?;
        let parent = if is_root(file) { "" } else { &directory };
        let tokens = without_tests(tokens, &mut |name| skipped.push(format!("{parent}{name}/")));
        if is_root(file) {
            root_paths.extend(paths(tokens, 0));
        } else {
            files.insert(file.as_str(), paths(tokens, file.split('/').count()));
        }
    }
    let mut graph = Graph::new();
    for (file, found) in &files {
        let module = file.split('/').next().unwrap_or(file);
        let imports = graph.entry(module.to_owned()).or_default();
        for (depth, path) in found {
            let supers = path.iter().take_while(|part| *part == "super").count();
            let name = match path.first() {
                Some(first) if first == "crate" => path.get(1),
                _ if supers == *depth => path.get(*depth),
                _ => None,
            };
            let Some(name) = name else { continue };
            let owners = if files.contains_key(name.as_str()) {
                vec![name]
            } else {
                exporters(&root_paths, name)
            };
            for owner in owners {
                if owner != module && files.contains_key(owner.as_str()) {
                    let cause = || format!("{file}.rs: {}", path.join("::"));
                    imports.entry(owner.clone()).or_insert_with(cause);
                }
            }
        }
    }
    Ok(graph)
}

/// Returns the first segments of the crate root's paths that may supply `name`. A glob on either
/// side counts as a match.
fn exporters<'a>(root_paths: &'a [(usize, Vec<String>)], name: &str) -> Vec<&'a String> {
    let supplies = |last: &String| name == "*" || last == name || last == "*";
    (root_paths.iter().map(|(_, path)| path))
        .filter(|path| path.last().is_some_and(supplies))
        .filter_map(|path| path.iter().find(|part| *part != "crate" && *part != "self"))
        .collect()
}

/// Removes everything under `#[cfg(test)]`, and reports the names of the modules among it.
pub(super) fn without_tests(tokens: TokenStream, on_module: &mut dyn FnMut(String)) -> TokenStream {
    let mut kept = Vec::new();
    let mut tokens = tokens.into_iter();
    while let Some(token) = tokens.next() {
        let TokenTree::Group(group) = &token else {
            kept.push(token);
            continue;
        };
        if group.delimiter() != Delimiter::Bracket
            || group.stream().to_string().replace(' ', "") != "cfg(test)"
        {
            let inner = without_tests(group.stream(), on_module);
            kept.push(Group::new(group.delimiter(), inner).into());
            continue;
        }
        let mut is_module = false;
        for token in tokens.by_ref() {
            match token {
                TokenTree::Ident(name) if is_module => on_module(name.to_string()),
                TokenTree::Ident(word) => is_module = word == "mod",
                TokenTree::Punct(punct) if matches!(punct.as_char(), ';' | ',') => break,
                TokenTree::Group(body) if body.delimiter() == Delimiter::Brace => break,
                _ => {}
            }
        }
    }
    kept.into_iter().collect()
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

/// Describes each strongly connected component of several modules, with the edges inside it.
fn cycles(graph: &Graph) -> Vec<String> {
    let reachable: BTreeMap<&String, BTreeSet<&String>> = (graph.keys())
        .map(|module| {
            let (mut seen, mut next) = (BTreeSet::new(), vec![module]);
            while let Some(from) = next.pop() {
                next.extend(graph[from].keys().filter(|to| seen.insert(*to)));
            }
            (module, seen)
        })
        .collect();
    let mut found = Vec::new();
    for (module, reached) in &reachable {
        let component: Vec<&str> = (reached.iter())
            .filter(|other| reachable[*other].contains(module))
            .map(|other| other.as_str())
            .collect();
        if component.first() != Some(&module.as_str()) {
            continue;
        }
        let mut text = format!("import cycle among {}", component.join(", "));
        for from in &component {
            for (to, cause) in &graph[*from] {
                if component.contains(&to.as_str()) {
                    text += &format!("\n    {from} -> {to} ({cause})");
                }
            }
        }
        found.push(text);
    }
    found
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
        let found = cycles_of(&files).pop()?;
        found.lines().next().map(str::to_owned)
    }

    fn cycles_of(files: &[(&str, &str)]) -> Vec<String> {
        let files = files.iter().map(|&(name, text)| (name.into(), text.into()));
        cycles(&build_graph(&files.collect()).unwrap())
    }

    #[test]
    fn every_cycle_of_a_binary_is_reported_with_its_imports() {
        let found = cycles_of(&[
            ("main", "mod a; mod b; mod c; mod d; #[cfg(test)] mod kit;"),
            ("a", "use crate::{b::B, c::C}; #[cfg(test)] mod tests;"),
            ("a/tests", "use crate::{b::Other, kit};"),
            ("b", "use crate::a::A;"),
            ("c", "use crate::d::D;"),
            ("d", "mod inner; #[cfg(test)] mod tests;"),
            ("d/inner", "use crate::c::C;"),
            ("d/tests", "use crate::a::A;"),
            ("kit", "use crate::a::A;"),
        ]);
        let first = "import cycle among a, b
    a -> b (a.rs: crate::b::B)
    b -> a (b.rs: crate::a::A)";
        let second = "import cycle among c, d
    c -> d (c.rs: crate::d::D)
    d -> c (d/inner.rs: crate::c::C)";
        assert_eq!(found, [first, second]);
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
            "#[cfg(test)] mod tests {} use crate::Top;",
        ] {
            assert_eq!(
                cycle(source).as_deref(),
                Some("import cycle among high, low"),
                "{source}"
            );
        }
    }

    #[test]
    fn comments_strings_tests_and_local_paths_are_not_imports() {
        for source in [
            "/// See [`crate::Top`].\npub(crate) fn high() {}",
            "const S: &str = \"crate::high\"; // crate::high",
            "use super::high;",
            "#[cfg(test)] mod tests { use crate::Top; }",
            "use crate::low::{high, Top};",
            "mod nested { use super::super::high; }",
        ] {
            assert_eq!(cycle(source), None, "{source}");
        }
    }
}
