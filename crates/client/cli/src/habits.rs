//! Accepts the command lines of rpk, kcat and Kafka's tools, or says what to type instead.
//!
//! # Invariant
//! A valid command line is never rewritten, so no row of `habits.txt` can change its meaning.

use std::collections::VecDeque;

use clap::{
    ArgMatches, Command,
    error::{ContextKind, ContextValue},
};

use crate::failure::Failure;

const TABLE: &str = include_str!("habits.txt");

/// Options with which Kafka's tools set a client property, as `-X` does.
const PROPERTY_OPTIONS: [&str; 6] = [
    "--property",
    "--command-property",
    "--producer-property",
    "--consumer-property",
    "--reader-property",
    "--formatter-property",
];

/// Parses the process's arguments for the command that `root` builds. Exits the process after
/// printing the help, the version or a usage error.
pub fn parse_arguments(root: fn() -> Command) -> ArgMatches {
    let error = match root().try_get_matches() {
        Ok(matches) => return matches,
        Err(error) => error,
    };
    let words = std::env::args_os().skip(1).map(|word| word.into_string());
    let (true, Ok(words)) = (error.use_stderr(), words.collect()) else {
        error.exit()
    };
    let mut built = root();
    built.build();
    match translate(&built, words) {
        Ok(line) => {
            let parse = |optional: &[String]| {
                let words = [&line.path, optional, &line.rest].concat();
                root().try_get_matches_from([String::from("ottla")].into_iter().chain(words))
            };
            let parsed = parse(&line.optional).or_else(|_| parse(&[]));
            parsed.unwrap_or_else(|error| without_escape_tip(error).exit())
        }
        Err(failure) => {
            failure.report();
            std::process::exit(error.exit_code())
        }
    }
}

/// Removes clap's tip to put `--` before an unknown option, which would make it a topic's name.
fn without_escape_tip(mut error: clap::Error) -> clap::Error {
    if let Some(ContextValue::StyledStrs(mut tips)) = error.remove(ContextKind::Suggested) {
        tips.retain(|tip| !tip.to_string().starts_with("to pass "));
        if !tips.is_empty() {
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
        }
    }
    error
}

/// A command line in Ottla's own words.
#[derive(Default)]
struct Line {
    /// The command and its subcommands.
    path: Vec<String>,
    /// Options to leave out if they conflict with the rest.
    optional: Vec<String>,
    rest: Vec<String>,
}

impl Line {
    /// Returns the words of the first row for `name` and `value`, and whether it used the value.
    /// Fails if that row is a hint. A row for all commands yields to an option that `is_own`.
    fn meaning(
        &mut self,
        name: &str,
        value: Option<&str>,
        is_own: bool,
    ) -> Result<Option<(Vec<String>, bool)>, Failure> {
        let path = self.path.join(" ");
        for [scope, typed, meaning] in rows() {
            let (names, values) = typed.split_once(' ').unwrap_or((typed, ""));
            let in_scope = scope == path || (name.starts_with('-') && path.starts_with(scope));
            let yields = is_own && scope.is_empty() && name != "-X";
            if !in_scope || yields || !names.split(',').any(|known| known == name) {
                continue;
            }
            let mut patterns = values.split(',');
            let text = match values {
                "" => Some(""),
                _ => value.and_then(|value| patterns.find_map(|pattern| capture(pattern, value))),
            };
            let Some(text) = text else { continue };
            if let Some(hint) = meaning.strip_prefix("hint: ") {
                let typed = format!("{path} {name}");
                return Err(
                    Failure::usage(format!("cannot use `{}` here", typed.trim())).hint(hint),
                );
            }
            let (optional, words): (Vec<_>, Vec<_>) = meaning
                .split_whitespace()
                .partition(|word| word.starts_with('['));
            let optional = optional.iter().map(|word| word.trim_matches(['[', ']']));
            self.optional.extend(optional.map(str::to_owned));
            let words = words.iter().map(|word| word.replace('*', text));
            return Ok(Some((words.collect(), !values.is_empty())));
        }
        Ok(None)
    }
}

fn rows() -> impl Iterator<Item = [&'static str; 3]> {
    let lines = TABLE.lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| {
        let (scope, rest) = line.split_once(" |")?;
        let (typed, meaning) = rest.split_once(" |")?;
        Some([scope, typed, meaning].map(str::trim))
    })
}

/// Returns the part of `value` that the pattern's wildcard stands for, if the pattern matches.
fn capture<'a>(pattern: &str, value: &'a str) -> Option<&'a str> {
    if pattern == "~" {
        return (!value.contains(char::is_alphanumeric)).then_some(value);
    }
    if let Some(prefix) = pattern.strip_suffix('#') {
        let is_number = |rest: &&str| !rest.is_empty() && rest.bytes().all(|b| b.is_ascii_digit());
        return value.strip_prefix(prefix).filter(is_number);
    }
    match pattern.strip_suffix('*') {
        Some(prefix) => value.strip_prefix(prefix),
        None => (pattern == value).then_some(""),
    }
}

fn translate(root: &Command, mut words: VecDeque<String>) -> Result<Line, Failure> {
    let mut line = Line::default();
    let mut command = root;
    while let Some(at) = subcommand_position(command, &words) {
        let name = words[at].trim_start_matches("--");
        if command.find_subcommand(name).is_some() {
            line.path.push(name.to_owned());
        } else if let Some((path, _)) = line.meaning(name, None, false)? {
            line.path = path;
        } else {
            break;
        }
        words.remove(at);
        let mut path = line.path.iter();
        match path.try_fold(root, |parent, name| parent.find_subcommand(name)) {
            Some(found) => command = found,
            None => break,
        }
    }
    translate_options(command, words, &mut line)?;
    Ok(line)
}

/// Finds the first word that is no option or value, or an option that is named like a subcommand.
fn subcommand_position(command: &Command, words: &VecDeque<String>) -> Option<usize> {
    let mut may_be_value = false;
    words.iter().position(|word| {
        let is_named = |name: &str| command.find_subcommand(name).is_some();
        let is_found = if word.starts_with('-') {
            word != "--help" && word.strip_prefix("--").is_some_and(is_named)
        } else {
            !may_be_value && command.has_subcommands()
        };
        may_be_value = word.starts_with('-') && split(word).1.is_none();
        is_found
    })
}

fn translate_options(
    command: &Command,
    mut words: VecDeque<String>,
    line: &mut Line,
) -> Result<(), Failure> {
    // Values of `--topic` and `--group` that are positional here, with their positions.
    let mut named = Vec::new();
    while let Some(word) = words.pop_front() {
        if word == "--" || !word.starts_with('-') {
            let count = if word == "--" { words.len() } else { 0 };
            line.rest
                .extend([word].into_iter().chain(words.drain(..count)));
            continue;
        }
        let (name, attached) = split(&word);
        let name = if PROPERTY_OPTIONS.contains(&name) {
            "-X"
        } else {
            name
        };
        let next = words.front().filter(|next| !is_option(next)).cloned();
        let value = attached.or(next.as_deref());
        let own = command
            .get_arguments()
            .find(|own| match name.strip_prefix("--") {
                Some(long) => own.get_long() == Some(long),
                None => own
                    .get_short()
                    .is_some_and(|short| name[1..].starts_with(short)),
            });
        let has_value = match (line.meaning(name, value, own.is_some())?, own, value) {
            (Some((words, has_value)), ..) if has_value || attached.is_none() => {
                line.rest.extend(words);
                has_value
            }
            (_, Some(own), Some(value)) if own.get_action().takes_values() => {
                line.rest.push(format!("{name}={value}"));
                true
            }
            (_, None, Some(value))
                if !value.starts_with('-')
                    && let Some(position) = position_of(command, name) =>
            {
                named.push((position, value.to_owned()));
                true
            }
            _ => {
                let is_topic = name == "-t" && own.is_none() && attached.is_none();
                line.rest.push(if is_topic {
                    "--topic".to_owned()
                } else {
                    word.clone()
                });
                false
            }
        };
        if has_value && attached.is_none() {
            words.pop_front();
        }
    }
    named.sort_by_key(|(position, _)| *position);
    // `group delete-offsets GROUP --topic TOPIC`: the first position may have been typed as such.
    let is_first = named.first().is_some_and(|(position, _)| *position == 0);
    let at = if is_first { 0 } else { line.rest.len() };
    line.rest
        .splice(at..at, named.into_iter().map(|(_, value)| value));
    Ok(())
}

/// Returns which positional argument of `command` holds what the option `name` means elsewhere.
fn position_of(command: &Command, name: &str) -> Option<usize> {
    let kind = match name {
        "-t" | "--topic" | "--topics" => "TOPIC",
        "-g" | "--group" => "GROUP",
        _ => return None,
    };
    command.get_positionals().position(|positional| {
        let names = positional.get_value_names().unwrap_or_default();
        names.iter().any(|name| name.starts_with(kind))
    })
}

fn is_option(word: &str) -> bool {
    word.starts_with('-') && word != "-" && capture("-#", word).is_none()
}

/// Splits `--name=value` or `-nvalue` into the option and its value.
fn split(word: &str) -> (&str, Option<&str>) {
    let parts = if word.starts_with("--") {
        word.split_once('=')
    } else {
        word.split_at_checked(2)
            .filter(|(_, value)| !value.is_empty())
            .map(|(name, value)| {
                (
                    name,
                    value
                        .strip_prefix('=')
                        .filter(|rest| !rest.is_empty())
                        .unwrap_or(value),
                )
            })
    };
    parts.map_or((word, None), |(name, value)| (name, Some(value)))
}

#[cfg(test)]
mod tests {
    use clap::Subcommand as _;

    use super::*;

    fn root() -> Command {
        crate::run::Command::augment_subcommands(Command::new("ottla"))
    }

    fn translated(typed: &str) -> Result<String, Failure> {
        let mut built = root();
        built.build();
        let line = translate(&built, typed.split(' ').map(str::to_owned).collect())?;
        Ok([line.path, line.rest].concat().join(" "))
    }

    #[test]
    fn a_habit_with_one_meaning_becomes_a_valid_command() {
        for (typed, meant) in [
            ("topic produce t -k id", "produce t --key=id"),
            (
                "produce -l f -t t -K: -X acks=1",
                "produce t f -K=: --acks=1",
            ),
            ("health --wait", "cluster health --wait"),
            (
                "topic --describe --unavailable-partitions",
                "topic describe --unavailable",
            ),
            ("group --describe --group g --state", "group describe g"),
            ("-b h:1 topics ls", "topic list -b=h:1"),
            ("topic --topic t --create -p 3", "topic create t -p=3"),
            ("topic --topic delete --create", "topic create delete"),
            (
                "consume -t t -o -5 -c1 -q",
                "consume t --last=5 --max-messages=1",
            ),
            (
                "consume t --offset=start -o json",
                "consume t --from-beginning -o=json",
            ),
            ("consume t --include a.*", "consume t /a.*/"),
            (
                "group --delete-offsets --topic t --group g",
                "group delete-offsets g t",
            ),
            (
                "group delete-offsets g --topic t",
                "group delete-offsets g t",
            ),
            (
                "group reset-offsets -g g -t t --to-latest",
                "group reset-offsets g --topic t --to-latest",
            ),
        ] {
            assert_eq!(translated(typed).as_deref(), Ok(meant));
            let words = ["ottla"].into_iter().chain(meant.split(' '));
            root().try_get_matches_from(words).expect(meant);
        }
    }

    #[test]
    fn an_uncertain_line_stays_invalid() {
        for typed in [
            "group --delete --group g --topic t",
            "topic old delete t",
            "topic delete --topic --yes",
            "consume t -qe",
            "consume t -g --from-beginning",
            "produce t -k ,",
            "produce t -X linger.ms=5",
            "produce t -k :",
            "produce t -k |",
            "topic add-partitions t --num 2",
        ] {
            let is_valid = translated(typed).is_ok_and(|meant| {
                let words = ["ottla"].into_iter().chain(meant.split(' '));
                root().try_get_matches_from(words).is_ok()
            });
            assert!(!is_valid, "{typed}");
        }
    }
}
