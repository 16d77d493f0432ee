//! The import graph of a crate's modules, and the rule that siblings form no cycle, at any depth.
//!
//! A module imports its sibling if a path in it or below it leads into that sibling. A name that a
//! module re-exports or imports with `use` leads on to the module that defines it. A name that the
//! parent defines belongs to no sibling. Code under `#[cfg(test)]` does not count, since a test may
//! drive a module through those above it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Result, anyhow, ensure};
use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};

/// Maps each module, such as `log/segment`, to the siblings that it imports, each with the first
/// import that does so.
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
    parents.retain(|parent| parent.is_dir());
    let mut packages = Vec::new();
    for parent in parents {
        for entry in fs::read_dir(parent)? {
            packages.push(entry?.path());
        }
    }
    packages.retain(|package| package.join("src").is_dir());
    Ok(packages)
}

/// Prints each top-level module with its layer and its imports, lowest layer first.
pub(crate) fn print(name: &str) -> Result<()> {
    let package = packages()?.into_iter().find(|path| path.ends_with(name));
    let graph = read_graph(&package.ok_or_else(|| anyhow!("no crate is named {name}"))?)?;
    let mut left: BTreeSet<&String> = graph.keys().filter(|name| !name.contains('/')).collect();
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
    build_graph(&read_sources(package)?)
}

/// Reads the source texts of a crate, keyed by their path below `src` without the extension.
pub(super) fn read_sources(package: &Path) -> Result<BTreeMap<String, String>> {
    let root = package.join("src");
    let mut paths = Vec::new();
    let mut files = BTreeMap::new();
    super::files::collect(&root, &mut paths)?;
    for path in paths {
        let name = path.strip_prefix(&root)?.with_extension("");
        files.insert(
            name.to_string_lossy().into_owned(),
            fs::read_to_string(path)?,
        );
    }
    Ok(files)
}

/// Parses the result of [`read_sources`], and leaves out the files and items under `#[cfg(test)]`.
pub(super) fn parse(sources: &BTreeMap<String, String>) -> Result<BTreeMap<&str, TokenStream>> {
    let mut files = BTreeMap::new();
    // The directories of test modules. Parents sort before their children, and the roots go first.
    let mut skipped: Vec<String> = Vec::new();
    let (roots, others): (Vec<_>, Vec<_>) = sources.iter().partition(|(file, _)| is_root(file));
    for (file, text) in roots.into_iter().chain(others) {
        let directory = format!("{file}/");
        if skipped.iter().any(|tests| directory.starts_with(tests)) {
            continue;
        }
        let tokens = text.parse().map_err(|error| anyhow!("{file}: {error}"))?;
        let parent = if is_root(file) { "" } else { &directory };
        let tokens = without_tests(tokens, &mut |name| skipped.push(format!("{parent}{name}/")));
        files.insert(file.as_str(), tokens);
    }
    Ok(files)
}

fn is_root(file: &str) -> bool {
    file == "lib" || file == "main"
}

fn build_graph(sources: &BTreeMap<String, String>) -> Result<Graph> {
    let mut files = parse(sources)?;
    files.retain(|file, _| !file.starts_with("bin/"));
    let mut tree = Tree::default();
    for (file, tokens) in &files {
        let module = if is_root(file) { "" } else { file };
        tree.uses.entry(module).or_default().extend(uses(tokens));
    }
    files.retain(|file, _| !is_root(file));
    let mut graph = Graph::new();
    for (file, tokens) in files {
        graph.entry(file.to_owned()).or_default();
        for (depth, path) in paths(tokens, 0) {
            // Each inline module around the path takes one `super` to leave.
            let supers = path.iter().take_while(|part| *part == "super").count();
            let relative = &path[supers.min(depth)..];
            // A path of one segment is either a local name, or has a `use` declaration that is
            // counted instead.
            if relative.len() < 2 {
                continue;
            }
            let mut reached = BTreeSet::new();
            tree.follow(file, relative, REEXPORTS_MAX, &mut reached);
            for [from, to] in reached.iter().filter_map(|target| siblings(file, target)) {
                let imports = graph.entry(from.to_owned()).or_default();
                let cause = || format!("{file}.rs: {}", path.join("::"));
                imports.entry(to.to_owned()).or_insert_with(cause);
            }
        }
    }
    Ok(graph)
}

/// How many `use` declarations in a row a name is followed through. Globs may refer to each other.
const REEXPORTS_MAX: usize = 6;

/// The modules of a crate that have a file. The root is named by the empty string.
#[derive(Default)]
struct Tree<'a> {
    /// The paths in each module's `use` declarations.
    uses: BTreeMap<&'a str, Vec<Vec<String>>>,
}

impl<'a> Tree<'a> {
    /// Adds to `reached` the modules that `path`, as written in `module`, may take a name from.
    fn follow(
        &self,
        module: &'a str,
        path: &[String],
        hops: usize,
        reached: &mut BTreeSet<&'a str>,
    ) {
        let Some((name, rest)) = path.split_first() else {
            reached.insert(module);
            return;
        };
        if let Some(next) = self.step(module, name) {
            return self.follow(next, rest, hops, reached);
        }
        reached.insert(module);
        let (Some(hops), Some(uses)) = (hops.checked_sub(1), self.uses.get(module)) else {
            return;
        };
        for used in uses {
            let onward = match used.as_slice() {
                // A glob supplies no first segment that would lead back to the same glob.
                [first, .., last] if last == "*" && first != name => {
                    [&used[..used.len() - 1], path].concat()
                }
                [first, .., last] if name == "*" || (last == name && first != name) => {
                    [used, rest].concat()
                }
                _ => continue,
            };
            self.follow(module, &onward, hops, reached);
        }
    }

    /// Returns the module that the path segment `name` denotes in `module`, if it denotes one.
    fn step(&self, module: &'a str, name: &str) -> Option<&'a str> {
        match name {
            "crate" => Some(""),
            "self" => Some(module),
            "super" => Some(module.rsplit_once('/').map_or("", |(parent, _)| parent)),
            _ => {
                let child = format!("{module}/{name}");
                let found = self.uses.get_key_value(child.trim_start_matches('/'));
                found.map(|(child, _)| *child)
            }
        }
    }
}

/// Returns the two siblings that contain `from` and `to`, unless one of these contains the other.
fn siblings<'a>(from: &'a str, to: &'a str) -> Option<[&'a str; 2]> {
    let ancestors = |module: &'a str| {
        let ends = module.match_indices('/').map(|(end, _)| end);
        ends.chain([module.len()]).map(move |end| &module[..end])
    };
    let mut pairs = ancestors(from).zip(ancestors(to));
    let (from, to) = pairs.find(|(from, to)| from != to && !to.is_empty())?;
    Some([from, to])
}

/// Returns the paths in the `use` declarations at the top level of a file.
fn uses(tokens: &TokenStream) -> Vec<Vec<String>> {
    let mut found = Vec::new();
    let mut tokens = tokens.clone().into_iter();
    while tokens.any(|token| matches!(token, TokenTree::Ident(word) if word == "use")) {
        let tree = tokens
            .by_ref()
            .take_while(|token| !matches!(token, TokenTree::Punct(end) if end.as_char() == ';'));
        for (_, mut path) in paths(tree.collect(), 0) {
            path.pop_if(|last| last == "self");
            found.push(path);
        }
    }
    found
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

/// Returns every path in `tokens` with the number of inline modules around it. Use trees are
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
    let reachable: BTreeMap<&String, BTreeSet<&String>> = graph
        .keys()
        .map(|module| {
            let mut seen = BTreeSet::new();
            let mut next = vec![module];
            while let Some(from) = next.pop() {
                next.extend(graph[from].keys().filter(|to| seen.insert(*to)));
            }
            (module, seen)
        })
        .collect();
    let mut found = Vec::new();
    for (module, reached) in &reachable {
        let component: Vec<&str> = reached
            .iter()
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

    /// Checks a crate in which `log/high` imports `log/low`, which contains `source`.
    fn nested_cycle(source: &str) -> Option<String> {
        let files = [
            ("lib", "mod log; pub use log::Top;"),
            (
                "log",
                "mod high; mod low; pub use self::high::Top; use high::Private; struct Shared;",
            ),
            ("log/high", "mod deep; use super::{Shared, low::Bottom};"),
            ("log/high/deep", ""),
            ("log/low", source),
        ];
        let found = cycles_of(&files).pop()?;
        found.lines().next().map(str::to_owned)
    }

    #[test]
    fn siblings_in_a_directory_form_a_cycle_also_through_their_ancestors() {
        for source in [
            "use super::high::Top;",
            "use crate::log::high::deep::Thing;",
            "use super::Top;",
            "use super::Private;",
            "use crate::Top;",
            "use crate::log; fn f(top: log::Top) {}",
            "use super::*;",
        ] {
            assert_eq!(
                nested_cycle(source).as_deref(),
                Some("import cycle among log/high, log/low"),
                "{source}"
            );
        }
    }

    #[test]
    fn importing_an_item_of_the_parent_module_is_no_dependency_on_a_sibling() {
        for source in ["use super::Shared;", "use crate::log::Shared;"] {
            assert_eq!(nested_cycle(source), None, "{source}");
        }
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
