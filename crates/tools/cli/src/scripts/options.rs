//! Parses a command line as Kafka's tools do, from a table of options that is also the help.
//!
//! Each line of a table is `NAMES [VALUE] | HELP`. The names are separated by commas, and the code
//! uses the first. `<VALUE>` is required, `<VALUE>...` may be repeated, and `[VALUE]` is optional.
//! An option whose help starts with `Not supported` is refused with that text.
//!
//! An option has one or two dashes, may be shortened to any unambiguous prefix, and takes its value
//! after `=` or from the next word. Of Kafka's tools, only those with commands accept a prefix.

use std::str::FromStr;

use super::error::{Error, Result};

const COMMON: &str = "\
help,h | Print this help.
version | Print Ottla's version.
zookeeper,authorizer-properties [HOSTS] | Not supported: there is no ZooKeeper. Use --bootstrap-server HOST:PORT.
";

#[derive(Clone, Copy)]
struct Row {
    names: &'static str,
    value: &'static str,
    help: &'static str,
}

impl Row {
    fn name(self) -> &'static str {
        self.names.split(',').next().unwrap_or_default()
    }
}

fn rows(table: &'static str) -> impl Iterator<Item = Row> {
    table.lines().chain(COMMON.lines()).filter_map(|line| {
        let (syntax, help) = line.split_once(" | ")?;
        let (names, value) = syntax.split_once(' ').unwrap_or((syntax, ""));
        Some(Row { names, value, help })
    })
}

fn find(table: &'static str, typed: &str) -> Result<Row> {
    let having = |test: &dyn Fn(&str) -> bool| {
        Vec::from_iter(rows(table).filter(|row| row.names.split(',').any(test)))
    };
    let mut found = having(&|name| name == typed);
    if found.is_empty() {
        found = having(&|name| name.starts_with(typed));
    }
    match found[..] {
        [row] => Ok(row),
        [] => Err(Error::Usage(format!("{typed} is not a recognized option"))),
        _ => {
            let names = Vec::from_iter(found.iter().map(|row| row.name())).join(", ");
            Err(Error::Usage(format!("{typed} is ambiguous: {names}")))
        }
    }
}

pub(super) fn help(table: &'static str) -> String {
    let entries = rows(table).map(|row| {
        let dashed = |name: &str| format!("{}{name}", if name.len() == 1 { "-" } else { "--" });
        let names = Vec::from_iter(row.names.split(',').map(dashed)).join(", ");
        let syntax = format!("{names} {}", row.value);
        format!("{}\n      {}", syntax.trim_end(), row.help)
    });
    Vec::from_iter(entries).join("\n")
}

/// A parsed command line.
#[derive(Debug, Default)]
pub(super) struct Options {
    given: Vec<(&'static str, Option<String>)>,
    words: Vec<String>,
}

impl Options {
    pub(super) fn parse(table: &'static str, words: &[String]) -> Result<Options> {
        let is_option = |word: &str| word.starts_with('-') && word != "-";
        let mut options = Options::default();
        let mut words = words.iter().map(String::as_str).peekable();
        while let Some(word) = words.next() {
            if word == "--" {
                options.words.extend(words.by_ref().map(str::to_owned));
                break;
            }
            if !is_option(word) {
                options.words.push(word.to_owned());
                continue;
            }
            let typed = word.strip_prefix("--").unwrap_or(&word[1..]);
            let (typed, attached) = typed.split_once('=').unwrap_or((typed, ""));
            let attached = Some(attached).filter(|value| !value.is_empty());
            let row = find(table, typed)?;
            let refuse = |reason: &str| Error::Usage(format!("Option --{} {reason}", row.name()));
            if let Some(reason) = row.help.strip_prefix("Not supported") {
                return Err(Error::Usage(format!(
                    "Option --{typed} is not supported{reason}"
                )));
            }
            let value = match row.value.chars().next() {
                None if attached.is_some() => return Err(refuse("does not take an argument")),
                None => None,
                Some('[') => attached.or_else(|| words.next_if(|next| !is_option(next))),
                Some(_) => {
                    let value = attached.or_else(|| words.next());
                    Some(value.ok_or_else(|| refuse("requires an argument"))?)
                }
            };
            let is_repeated = value.is_some() && options.value(row.name()).is_some();
            if is_repeated && !row.value.ends_with("...") {
                return Err(refuse("can be given only once"));
            }
            options.given.push((row.name(), value.map(str::to_owned)));
        }
        Ok(options)
    }

    /// Returns the positional arguments: the words that are neither an option nor an option's
    /// value.
    pub(super) fn words(&self) -> &[String] {
        &self.words
    }

    /// Returns the options in the order in which they were typed.
    pub(super) fn in_order(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        self.given
            .iter()
            .map(|(name, value)| (*name, value.as_deref()))
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.in_order().any(|(given, _)| given == name)
    }

    pub(super) fn values(&self, name: &str) -> Vec<&str> {
        let given = self.in_order().filter(|(given, _)| *given == name);
        given.filter_map(|(_, value)| value).collect()
    }

    pub(super) fn value(&self, name: &str) -> Option<&str> {
        self.values(name).pop()
    }

    pub(super) fn required(&self, name: &str) -> Result<&str> {
        let missing = || Error::Usage(format!("Missing required argument \"[{name}]\""));
        self.value(name).ok_or_else(missing)
    }

    pub(super) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        let parse = |text: &str| {
            let invalid =
                |_| Error::Usage(format!("Cannot parse argument '{text}' of option {name}"));
            text.parse().map_err(invalid)
        };
        self.value(name).map(parse).transpose()
    }

    /// Returns the values of a `KEY=VALUE` option. A missing value is empty.
    pub(super) fn pairs(&self, name: &str) -> Vec<(&str, &str)> {
        let values = self.values(name).into_iter();
        values
            .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
            .collect()
    }

    /// Returns which of the options `names` is given. Fails unless exactly one of them is given.
    pub(super) fn one_of(&self, names: &[&'static str]) -> Result<&'static str> {
        match Vec::from_iter(names.iter().copied().filter(|name| self.has(name)))[..] {
            [name] => Ok(name),
            _ => Err(Error::Usage(format!(
                "Command must include exactly one of: --{}",
                names.join(", --")
            ))),
        }
    }

    /// Fails if `name` is given together with one of `others`.
    pub(super) fn forbid(&self, name: &str, others: &[&str]) -> Result {
        match others
            .iter()
            .find(|other| self.has(name) && self.has(other))
        {
            Some(other) => Err(Error::Usage(format!(
                "Option \"[{name}]\" can't be used with option \"[{other}]\""
            ))),
            None => Ok(()),
        }
    }

    /// Fails if one of `names` is given without any of `needed`.
    pub(super) fn only_with(&self, names: &[&str], needed: &[&str]) -> Result {
        match names.iter().find(|name| self.has(name)) {
            Some(name) if !needed.iter().any(|name| self.has(name)) => Err(Error::Usage(format!(
                "Option --{name} requires --{}",
                needed.join(" or --")
            ))),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &str = "\
topic <NAME> | A name.
topic-id <ID> | An id.
server,broker-list <HOSTS>... | Hosts.
state [STATES] | States.
execute | A flag.
";

    fn parse(line: &str) -> Result<Options> {
        Options::parse(TABLE, &Vec::from_iter(line.split(' ').map(str::to_owned)))
    }

    #[test]
    fn all_accepted_spellings_of_an_option_parse_alike() {
        let options = parse("--server a -server=b --se c --broker-list=d=e --topic -1 x").unwrap();
        assert_eq!(options.values("server"), ["a", "b", "c", "d=e"]);
        assert_eq!(options.value("topic"), Some("-1"));
        assert_eq!(options.words(), ["x"]);
    }

    #[test]
    fn an_option_with_an_optional_value_does_not_consume_the_next_option() {
        let options = parse("--state --execute").unwrap();
        assert!(options.has("state") && options.has("execute"));
        assert_eq!(options.value("state"), None);
        assert_eq!(parse("--state a").unwrap().value("state"), Some("a"));
    }

    #[test]
    fn an_ambiguous_or_malformed_command_line_is_refused() {
        for line in [
            "--top a",
            "--topic a --topic b",
            "--topic",
            "--execute=false",
            "--zoo h",
            "--x",
            "-=",
            "-é",
        ] {
            assert!(matches!(parse(line), Err(Error::Usage(_))), "{line}");
        }
    }
}
