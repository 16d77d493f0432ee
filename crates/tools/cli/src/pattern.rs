//! Name filters: a literal name, a glob, or a regular expression between slashes.

use std::{collections::BTreeSet, str::FromStr};

use regex::Regex;

use crate::{
    failure::{Failure, Outcome},
    text::counted,
};

const REGEX_BYTES_MAX: usize = 1 << 20;

/// A filter for topic, group or config names.
#[derive(Clone, Debug)]
pub(crate) struct Pattern {
    text: String,
    /// Compiled glob or regex; `None` if the pattern is a literal name.
    expression: Option<Regex>,
}

impl Pattern {
    pub(crate) fn matches(&self, name: &str) -> bool {
        match &self.expression {
            Some(expression) => expression.is_match(name),
            None => self.text == name,
        }
    }

    /// Returns the name if the pattern is a literal.
    pub(crate) fn literal(&self) -> Option<&str> {
        self.expression.is_none().then_some(self.text.as_str())
    }
}

impl FromStr for Pattern {
    type Err = String;

    fn from_str(text: &str) -> Result<Pattern, String> {
        let expression = match between_slashes(text) {
            Some(expression) => format!("^(?:{expression})$"),
            None if text.contains(['*', '?']) => glob(text),
            None if text.is_empty() => return Err("a pattern must not be empty".to_owned()),
            None => {
                return Ok(Pattern {
                    text: text.to_owned(),
                    expression: None,
                });
            }
        };
        let compiled = regex::RegexBuilder::new(&expression)
            .size_limit(REGEX_BYTES_MAX)
            .build();
        let expression = compiled.map_err(|error| format!("{text}: {error}"))?;
        Ok(Pattern {
            text: text.to_owned(),
            expression: Some(expression),
        })
    }
}

/// Returns whether any pattern matches `name`. An empty list matches everything.
pub(crate) fn any_matches(patterns: &[Pattern], name: &str) -> bool {
    patterns.is_empty() || patterns.iter().any(|pattern| pattern.matches(name))
}

/// The names that the arguments of a deletion select.
#[derive(Debug, Default)]
pub(crate) struct Selection {
    /// The selected names, each once. A name that was given literally need not exist.
    pub(crate) names: Vec<String>,
    /// Whether a pattern has selected a name, so that the user has not seen all names yet.
    pub(crate) has_matches: bool,
    /// The patterns that match nothing.
    unmatched: Vec<String>,
}

impl Selection {
    /// Expands the patterns in `typed` to the names that `list` returns, and calls `list` only if
    /// there is a pattern. An argument that equals a listed name is that name, not a pattern.
    pub(crate) async fn expand(
        typed: &[String],
        list: impl AsyncFnOnce() -> Outcome<Vec<String>>,
    ) -> Outcome<Selection> {
        let existing = if typed.iter().any(|text| is_pattern(text)) {
            list().await?
        } else {
            Vec::new()
        };
        let mut selection = Selection::default();
        for text in typed {
            if !is_pattern(text) || existing.contains(text) {
                selection.names.push(text.clone());
                continue;
            }
            let pattern: Pattern = text.parse().map_err(Failure::usage)?;
            let matches = Vec::from_iter(existing.iter().filter(|name| pattern.matches(name)));
            if matches.is_empty() {
                selection.unmatched.push(text.clone());
            } else {
                selection.has_matches = true;
                selection.names.extend(matches.into_iter().cloned());
            }
        }
        let mut seen = BTreeSet::new();
        selection.names.retain(|name| seen.insert(name.clone()));
        Ok(selection)
    }

    /// Fails if a pattern matches nothing. `noun` is `topic` or `group`.
    pub(crate) fn require_matches(&self, noun: &str) -> Outcome {
        let Some(pattern) = self.unmatched.first() else {
            return Ok(());
        };
        Err(
            Failure::not_found(format!("no {noun} matches {pattern}")).hint(format!(
                "nothing was changed; `ottla {noun} list` lists the {noun}s"
            )),
        )
    }

    /// Lists all names for a confirmation, with their number if patterns have selected them.
    pub(crate) fn preview(&self, noun: &str) -> String {
        let names = self.names.join(", ");
        if self.has_matches {
            return format!("{} ({names})", counted(self.names.len(), noun));
        }
        names
    }
}

pub(crate) fn is_pattern(text: &str) -> bool {
    text.contains(['*', '?']) || between_slashes(text).is_some()
}

fn between_slashes(text: &str) -> Option<&str> {
    text.strip_prefix('/')?.strip_suffix('/')
}

/// Converts a glob to a regular expression: `*` matches any text and `?` any character.
fn glob(text: &str) -> String {
    let mut expression = String::from("^");
    for character in text.chars() {
        match character {
            '*' => expression.push_str(".*"),
            '?' => expression.push('.'),
            other => expression.push_str(&regex::escape(other.encode_utf8(&mut [0; 4]))),
        }
    }
    expression.push('$');
    expression
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(pattern: &str, name: &str) -> bool {
        pattern.parse::<Pattern>().unwrap().matches(name)
    }

    #[test]
    fn a_pattern_is_a_name_a_glob_or_an_expression() {
        assert!(matches("orders", "orders") && !matches("orders", "orders2"));
        assert!(matches("orders-*", "orders-eu") && !matches("orders-*", "my-orders-eu"));
        assert!(matches("order?", "orders") && !matches("order?", "order"));
        assert!(matches("a.b*", "a.bc") && !matches("a.b*", "axbc"));
        assert!(matches("/o.*|p.*/", "pears") && !matches("/o|p/", "pears"));
        assert!("/(/".parse::<Pattern>().is_err() && "".parse::<Pattern>().is_err());
    }

    #[tokio::test]
    async fn an_existing_name_is_never_expanded_as_a_pattern() {
        let expand = async |typed: &[&str]| {
            let typed = Vec::from_iter(typed.iter().map(ToString::to_string));
            let list = async || Ok(["a*", "ab", "b"].map(str::to_owned).to_vec());
            Selection::expand(&typed, list).await.unwrap()
        };
        assert_eq!(expand(&["a*", "new"]).await.preview("group"), "a*, new");
        assert_eq!(
            expand(&["ab", "a?"]).await.preview("group"),
            "2 groups (ab, a*)"
        );
        assert!(expand(&["b", "c*"]).await.require_matches("group").is_err());
    }

    #[test]
    fn only_a_plain_name_is_literal() {
        let literal = |text: &str| text.parse::<Pattern>().unwrap().literal().is_some();
        assert!(literal("a.b-c") && !literal("a*") && !literal("/a/"));
    }
}
