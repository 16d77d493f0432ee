//! Extracts from the source code every declaration that defines a stored or wire format, as one
//! "fact" per line. Checks that released facts are unchanged, and that new ones are optional or
//! need a new feature level. Reading the source means that nobody has to remember to add a sample.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use ottla_types::Level;
use proc_macro2::{Delimiter, Ident, Span, TokenStream, TokenTree};

use crate::{GUIDE, advice, check_text, directory, root, unreleased};

/// The crates whose serde types are stored or sent to other nodes.
const SERDE_CRATES: [&str; 11] = [
    "access",
    "bucket",
    "controller",
    "coordinator",
    "coordinator-runtime",
    "metadata",
    "monitor",
    "placement",
    "remote",
    "stats",
    "types",
];
/// The paths in which constants of a type define formats: kinds of files, their names, the store's
/// keys, and the types and versions of coordinator records.
const CONSTANTS: [(&str, &str); 15] = [
    ("bucket/src/names.rs", "&str"),
    ("format/", "Format"),
    ("format/", "&str"),
    ("server/src/members.rs", "&str"),
    ("storage/src/files/names.rs", "&str"),
    ("storage/src/journal", "&str"),
    ("storage/src/log_dir", "&str"),
    ("storage/src/upgrade", "&str"),
    ("storage/src/files/meta.rs", "&str"),
    ("storage/src/dir_state/probe.rs", "&str"),
    ("controller/src/raft/layout.rs", "&[u8]"),
    ("controller/src/raft/layout.rs", "&str"),
    ("controller/src/raft/sequence.rs", "&str"),
    ("controller/src/raft/store.rs", "i32"),
    ("coordinator/", "i16"),
];

type Facts = BTreeSet<String>;

#[test]
fn golden_schema() {
    let mut facts = Facts::new();
    let mut released = Facts::new();
    read_sources(&root().join("crates"), &mut facts);
    read_sources(&root().join("proto"), &mut facts);
    drop_unused_aliases(&mut facts);
    for level in (1..unreleased().0).map(Level) {
        let text = fs::read_to_string(directory(level).join("schema.txt")).unwrap();
        let gone: Vec<_> = text.lines().filter(|fact| !facts.contains(*fact)).collect();
        assert!(
            gone.is_empty(),
            "changed or removed:\n  {}\n{}\nIf only a Rust name changed, and no byte, edit \
             level-{level}/schema.txt by hand.",
            gone.join("\n  "),
            advice(level)
        );
        released.extend(text.lines().map(str::to_owned));
    }
    let new = &facts - &released;
    let problems = ungated(&new, &released, unreleased());
    assert!(problems.is_empty(), "{}\n{GUIDE}", problems.join("\n"));
    if !new.is_empty() || directory(unreleased()).join("schema.txt").exists() {
        let text: String = new.iter().map(|fact| format!("{fact}\n")).collect();
        check_text(unreleased(), "schema", &text);
    }
}

/// Returns the new format declarations that an older binary could meet, because they are neither
/// optional nor tied to `level`.
fn ungated(new: &Facts, released: &Facts, level: Level) -> Vec<String> {
    let problem = |fact: &String| {
        let (owner, _) = fact.split_once(" field ").unwrap_or_default();
        let is_optional = fact.contains("default") && fact.contains("skip_serializing_if");
        let declared = fact
            .split_once("Level::V")
            .map(|(_, rest)| rest.trim_end_matches(')'));
        if released
            .iter()
            .any(|old| old.starts_with(&format!("{owner} field ")))
            && !is_optional
        {
            Some(format!(
                "{fact}\n  needs #[serde(default, skip_serializing_if = ...)], and must keep its \
                 default until level {level} is finalized"
            ))
        } else if declared
            .is_some_and(|declared| declared.parse().is_ok_and(|number| Level(number) < level))
        {
            Some(format!("{fact}\n  is new, so its level is Level::V{level}"))
        } else {
            None
        }
    };
    new.iter().filter_map(problem).collect()
}

/// Keeps the type aliases that a format of the same crate names, directly or through another alias.
fn drop_unused_aliases(facts: &mut Facts) {
    let is_alias = |fact: &String| fact.split(' ').nth(1) == Some("type");
    let mut aliases = Vec::from_iter(facts.clone().into_iter().filter(is_alias));
    facts.retain(|fact| !is_alias(fact));
    let is_used = |alias: &str, facts: &Facts| {
        let (krate, rest) = alias.split_once("type ").unwrap();
        let name = rest.split(['=', '<']).next();
        let own = facts.iter().filter_map(|fact| fact.strip_prefix(krate));
        let mut words =
            own.flat_map(|fact| fact.split(|character: char| !character.is_alphanumeric()));
        words.any(|word| Some(word) == name)
    };
    while let Some(at) = aliases.iter().position(|alias| is_used(alias, facts)) {
        facts.insert(aliases.swap_remove(at));
    }
}

fn read_sources(path: &Path, facts: &mut Facts) {
    let name = path.file_name().unwrap().to_str().unwrap();
    if name.contains("tests") || name.starts_with("scenarios") {
        return;
    }
    if path.is_dir() {
        for entry in path.read_dir().unwrap() {
            read_sources(&entry.unwrap().path(), facts);
        }
    } else if let Some(file) = name.strip_suffix(".proto")
        && path.starts_with(root().join("proto"))
    {
        read_proto(file, &fs::read_to_string(path).unwrap(), facts);
    } else if let Some(table) = name.strip_suffix(".tsv")
        && path.starts_with(root().join("crates/common/config"))
    {
        read_config_keys(table, &fs::read_to_string(path).unwrap(), facts);
    } else if name.ends_with(".rs") {
        // A fact names a crate without its parent folder, so that moving the crate changes no fact.
        let relative = path.strip_prefix(root().join("crates")).unwrap();
        let relative = std::path::PathBuf::from_iter(relative.components().skip(1));
        read_rust(
            relative.to_str().unwrap(),
            &fs::read_to_string(path).unwrap(),
            facts,
        );
    }
}

/// Lists the configs that the metadata can hold, with their ranges or each of their values.
fn read_config_keys(table: &str, text: &str, facts: &mut Facts) {
    for row in text.lines().skip(1) {
        let columns = Vec::from_iter(row.split('\t'));
        let [name, kind, _, _, valid, _, dynamic, effect, _] = columns[..] else {
            panic!("{table}.tsv: {row}");
        };
        if dynamic != "read-only" && effect != "default" {
            let values = valid.split_once(": ").map_or(valid, |(_, values)| values);
            for value in values.split('|') {
                let fact = format!("config {table} {name}: {kind} {value}");
                facts.insert(fact.trim_end().to_owned());
            }
        }
    }
}

fn read_proto(file: &str, text: &str, facts: &mut Facts) {
    let code = text
        .lines()
        .map(|line| line.split("//").next().unwrap_or_default());
    let code = code.collect::<Vec<_>>().join(" ");
    let mut scope = vec![format!("{file}.proto")];
    for piece in code.split_inclusive(['{', '}', ';']) {
        let words = piece.split_whitespace().collect::<Vec<_>>().join(" ");
        if let Some(opened) = words.strip_suffix('{') {
            scope.push(opened.trim().to_owned());
        } else if words.ends_with('}') {
            scope.pop();
        } else if !words.is_empty() {
            facts.insert(format!("{}: {words}", scope.join(" ")));
        }
    }
}

fn read_rust(path: &str, text: &str, facts: &mut Facts) {
    let krate = path.split('/').next().unwrap_or_default();
    let constants = CONSTANTS
        .iter()
        .filter(|(prefix, _)| path.starts_with(prefix));
    let constant_types = Vec::from_iter(constants.map(|(_, name)| *name));
    let has_serde = SERDE_CRATES.contains(&krate);
    if has_serde || !constant_types.is_empty() {
        let mut reader = Reader {
            krate,
            has_serde,
            constant_types,
            macros: BTreeMap::new(),
            facts,
        };
        reader.items(text.parse().unwrap());
    }
}

struct Reader<'a> {
    krate: &'a str,
    has_serde: bool,
    constant_types: Vec<&'a str>,
    /// The file's macros that declare a serde type, each with the serde attributes that it adds.
    macros: BTreeMap<String, Vec<String>>,
    facts: &'a mut Facts,
}

impl Reader<'_> {
    fn items(&mut self, tokens: TokenStream) {
        let tokens: Vec<TokenTree> = tokens.into_iter().collect();
        let ends_item = |token: &TokenTree| is(token, ";") || is_braced(token);
        for item in tokens.split_inclusive(ends_item) {
            let (attributes, item) = split_attributes(item);
            let is_serde = |attribute: &String| {
                attribute.starts_with("derive") && attribute.contains("Deserialize")
            };
            match item {
                _ if attributes.iter().any(|attribute| attribute == "cfg(test)") => {}
                [_, name, rest @ ..] if self.has_serde && attributes.iter().any(is_serde) => {
                    let owner = format!("{} {name}", self.krate);
                    self.shape(&owner, &attributes, rest, is(&item[0], "enum"));
                }
                [word, name, _, rest @ .., _] if is(word, "const") => {
                    let definition = text(rest);
                    if self
                        .constant_types
                        .contains(&definition.split('=').next().unwrap_or_default())
                    {
                        self.facts
                            .insert(format!("{} const {name}: {definition}", self.krate));
                    }
                }
                [word, alias @ .., _] if self.has_serde && is(word, "type") => {
                    self.facts
                        .insert(format!("{} type {}", self.krate, text(alias)));
                }
                [word, _, name, rules] if self.has_serde && is(word, "macro_rules") => {
                    let attributes = attributes_within(rules);
                    if attributes.iter().any(is_serde) {
                        self.macros.insert(name.to_string(), attributes);
                    }
                }
                [called, bang, arguments, ..] if is(bang, "!") => {
                    let arguments = Vec::from_iter(inside(arguments));
                    if let Some(attributes) = self.macros.get(&called.to_string()).cloned()
                        && let (_, [name, rest @ ..]) = split_attributes(&arguments)
                    {
                        self.shape(&format!("{} {name}", self.krate), &attributes, rest, true);
                    }
                }
                [word, name, .., body] if is(word, "fn") && is(name, "since") => self.since(body),
                [word, .., body] if is(word, "impl") => self.items(inside(body)),
                _ => {}
            }
        }
    }

    /// Lists a struct, an enum or a variant. `rest` follows its name.
    fn shape(&mut self, owner: &str, attributes: &[String], rest: &[TokenTree], is_enum: bool) {
        let body = rest.last().filter(|token| is_braced(token));
        let tuple = if body.is_some() {
            String::new()
        } else {
            text(rest)
        };
        let tuple = tuple.trim_end_matches(';');
        self.facts
            .insert(format!("{owner}{tuple}{}", serde_only(attributes)));
        let members: Vec<TokenTree> = body.map(inside).into_iter().flatten().collect();
        let mut depth = 0;
        let ends_member = |token: &TokenTree| {
            depth += i32::from(is(token, "<")) - i32::from(is(token, ">"));
            depth == 0 && is(token, ",")
        };
        for member in members.split(ends_member) {
            let (mut attributes, member) = split_attributes(member);
            let member = with_stored_name(member, &mut attributes);
            match (attributes, &member[..]) {
                (attributes, [name, rest @ ..]) if is_enum => {
                    self.shape(&format!("{owner}::{name}"), &attributes, rest, false);
                }
                (attributes, field @ [_, ..]) => {
                    let field = text(field);
                    let attributes = serde_only(&attributes);
                    self.facts
                        .insert(format!("{owner} field {field}{attributes}"));
                }
                (_, []) => {}
            }
        }
    }

    /// Lists the level of each variant in a function whose body is one `match`.
    fn since(&mut self, body: &TokenTree) {
        let arms = inside(body).into_iter().last().map(|arms| inside(&arms));
        let arms: Vec<TokenTree> = arms.into_iter().flatten().collect();
        // An arm ends with a comma or with the block that follows its arrow.
        let mut follows_arrow = false;
        let ends_arm = |token: &TokenTree| {
            let is_block =
                std::mem::replace(&mut follows_arrow, is(token, ">")) && is_braced(token);
            is_block || is(token, ",")
        };
        for arm in arms.split_inclusive(ends_arm).collect::<Vec<_>>() {
            let is_arrow = |pair: &[TokenTree]| is(&pair[0], "=") && is(&pair[1], ">");
            let Some(arrow) = arm.windows(2).position(is_arrow) else {
                continue;
            };
            let guard = arm.iter().position(|token| is(token, "if"));
            let patterns = text(&arm[..guard.unwrap_or(arrow).min(arrow)]);
            let level = text(&arm[arrow + 2..]);
            let level = level.trim_matches(['{', '}', ',']);
            for pattern in patterns.split('|') {
                let variant = pattern.split(['(', '{']).next().unwrap_or_default();
                self.facts
                    .insert(format!("{} {variant} since {level}", self.krate));
            }
        }
    }
}

/// Splits off the attributes and the visibility of an item, a field or a variant.
fn split_attributes(mut tokens: &[TokenTree]) -> (Vec<String>, &[TokenTree]) {
    let mut attributes = Vec::new();
    loop {
        tokens = match tokens {
            [hash, bang, _, rest @ ..] if is(hash, "#") && is(bang, "!") => rest,
            [hash, attribute, rest @ ..] if is(hash, "#") => {
                attributes.push(text(&Vec::from_iter(inside(attribute))));
                rest
            }
            [word, TokenTree::Group(_), rest @ ..] | [word, rest @ ..] if is(word, "pub") => rest,
            _ => return (attributes, tokens),
        };
    }
}

/// Gives a field or variant the name under which it is stored, and removes that `serde(rename)`
/// from `attributes`. A change of the Rust name alone then changes no fact.
fn with_stored_name(member: &[TokenTree], attributes: &mut Vec<String>) -> Vec<TokenTree> {
    let mut member = member.to_vec();
    attributes.retain(|attribute| {
        let renamed = attribute.strip_prefix("serde(rename=\"");
        let Some(stored) = renamed.and_then(|rest| rest.strip_suffix("\")")) else {
            return true;
        };
        member[0] = Ident::new(stored, Span::call_site()).into();
        false
    });
    member
}

/// Returns the contents of all brackets at any depth, which include the attributes.
fn attributes_within(token: &TokenTree) -> Vec<String> {
    let tokens = Vec::from_iter(inside(token));
    match token {
        TokenTree::Group(group) if group.delimiter() == Delimiter::Bracket => vec![text(&tokens)],
        _ => tokens.iter().flat_map(attributes_within).collect(),
    }
}

fn serde_only(attributes: &[String]) -> String {
    let serde = attributes
        .iter()
        .filter(|attribute| attribute.starts_with("serde"));
    serde.map(|attribute| format!(" {attribute}")).collect()
}

/// Formats tokens without what has no effect on a format: spaces, comments, paths and visibility.
fn text(tokens: &[TokenTree]) -> String {
    let mut out = String::new();
    for token in tokens {
        let TokenTree::Group(group) = token else {
            out.push_str(&token.to_string());
            continue;
        };
        let members = Vec::from_iter(group.stream());
        let members = members
            .split(|token| is(token, ","))
            .filter(|member| !member.is_empty());
        let members: Vec<_> = members
            .map(|member| text(split_attributes(member).1))
            .collect();
        let (open, close) = match group.delimiter() {
            Delimiter::Brace => ('{', '}'),
            Delimiter::Bracket => ('[', ']'),
            Delimiter::Parenthesis | Delimiter::None => ('(', ')'),
        };
        out.push_str(&format!("{open}{}{close}", members.join(",")));
    }
    out.replace("crate::", "").replace("ottla_types::", "")
}

fn inside(token: &TokenTree) -> TokenStream {
    match token {
        TokenTree::Group(group) => group.stream(),
        _ => TokenStream::new(),
    }
}

fn is(token: &TokenTree, word: &str) -> bool {
    match token {
        TokenTree::Ident(ident) => ident == word,
        TokenTree::Punct(punct) => word.chars().eq([punct.as_char()]),
        TokenTree::Group(_) | TokenTree::Literal(_) => false,
    }
}

fn is_braced(token: &TokenTree) -> bool {
    matches!(token, TokenTree::Group(group) if group.delimiter() == Delimiter::Brace)
}

#[test]
fn a_format_addition_must_be_optional_or_need_a_new_feature_level() {
    let facts = |members: &str, arms: &str| {
        let source = format!(
            "#[derive(Deserialize)] pub enum Command {{ Old {{ a: Map<K, V>, {members} }}, New }}
             impl Command {{ pub fn since(&self) -> Level {{
                 match self {{ Command::Old {{ .. }} => Level::V1, {arms} }}
             }} }}"
        );
        let mut facts = Facts::new();
        read_rust("metadata/src/command.rs", &source, &mut facts);
        facts
    };
    let released = facts("", "");
    let optional = r#"#[serde(default, skip_serializing_if = "Option::is_none")] b: Option<u8>"#;
    for (members, arms, problems) in [
        ("b: Option<u8>", "", 1),
        (optional, "", 0),
        ("", "Command::New => Level::V1", 1),
        ("", "Command::New => Level::V2", 0),
        ("", "Command::New if all.any(|one| one) => { Level::V1 }", 1),
    ] {
        let new = &facts(members, arms) - &released;
        assert_eq!(new.len(), 1, "{new:?}");
        assert_eq!(
            ungated(&new, &released, Level::V2).len(),
            problems,
            "{new:?}"
        );
    }
}
