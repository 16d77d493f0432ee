//! Name filters: a literal name, a glob, or a regular expression between slashes.

use std::str::FromStr;

use regex::Regex;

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
        let expression = match text
            .strip_prefix('/')
            .and_then(|rest| rest.strip_suffix('/'))
        {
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

    #[test]
    fn only_a_plain_name_is_literal() {
        let literal = |text: &str| text.parse::<Pattern>().unwrap().literal().is_some();
        assert!(literal("a.b-c") && !literal("a*") && !literal("/a/"));
    }
}
