//! Parses and evaluates a header or field filter, such as `customer.id=42` or `amount > 800`.
//!
//! Text that looks like another query language is an error, because searching for it literally
//! would find nothing and not say why. In double quotes, any name or value is taken literally.

use std::{cmp::Ordering, collections::BTreeMap, fmt};

use memchr::memmem::Finder;
use ottla_records::Record;
use serde_json::{Value, value::RawValue};

use crate::number::Number;

/// The syntax of a condition, to be shown with every error of [`Condition::parse`].
pub const CONDITION_SYNTAX: &str = "Write one condition: a name such as customer.id, optionally \
    followed by =, !=, <, <=, > or >= and a value. Put a name or value with special characters in \
    double quotes, as in note=\"a=1 and b=2\".";

/// Maximum number of objects and arrays through which a field is looked up.
const DEPTH_MAX: usize = 32;
const OPERATOR_CHARACTERS: [char; 5] = ['=', '!', '<', '>', '~'];

/// Why a filter is not understood.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum SyntaxError {
    #[error("This operator needs a number on its right.")]
    NotANumber,
    #[error("The operator is not known.")]
    UnknownOperator,
    #[error("The name is missing.")]
    MissingName,
    #[error("The operator is not known, or the name needs double quotes.")]
    UnquotedName,
    #[error("A path is names with dots between them, and needs no index for an array.")]
    InvalidPath,
    #[error("The text in double quotes is not a valid JSON string.")]
    InvalidString,
    #[error("Use double quotes instead of single quotes.")]
    SingleQuotes,
    #[error("There are no wildcards.")]
    Wildcard,
    #[error("JSON writes true, false and null. For a string, use double quotes.")]
    PythonLiteral,
    #[error("A filter cannot combine several conditions or values.")]
    SeveralConditions,
}

/// A condition on the headers or JSON fields that have one name.
#[derive(Clone, Debug)]
pub struct Condition {
    /// The name of a header, or the path of a field with dots between its parts.
    name: String,
    test: Test,
    /// The operator and the value, without the spaces around them.
    rest: String,
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", Value::from(&*self.name), self.rest)
    }
}

#[derive(Clone, Debug)]
enum Test {
    Exists,
    Equal(Literal),
    /// The name exists, and none of its values equals the literal.
    NotEqual(Literal),
    /// Some value is a number, and `accepts` holds for its order relative to `bound`.
    Compare {
        accepts: fn(Ordering) -> bool,
        bound: Number,
    },
}

/// The right side of `=` or `!=`.
#[derive(Clone, Debug)]
struct Literal {
    text: Box<Finder<'static>>,
    /// Set for an unquoted number, which also equals a JSON number in another notation.
    number: Option<Number>,
}

impl Condition {
    /// Parses `NAME` or `NAME OPERATOR VALUE`.
    ///
    /// # Errors
    /// The text does not follow [`CONDITION_SYNTAX`].
    pub fn parse(text: &str) -> Result<Condition, SyntaxError> {
        let (name, rest) = parse_name(text.trim())?;
        let rest = rest.trim_start();
        let value = rest.trim_start_matches(OPERATOR_CHARACTERS);
        let operator = &rest[..rest.len() - value.len()];
        let value = value.trim_start();
        let compare = |accepts: fn(Ordering) -> bool| {
            let bound = Number::parse(value).ok_or(SyntaxError::NotANumber);
            bound.map(|bound| Test::Compare { accepts, bound })
        };
        let test = match operator {
            "" if value.is_empty() => Test::Exists,
            "=" | "==" => Test::Equal(Literal::parse(value)?),
            "!=" => Test::NotEqual(Literal::parse(value)?),
            "<" => compare(Ordering::is_lt)?,
            "<=" => compare(Ordering::is_le)?,
            ">" => compare(Ordering::is_gt)?,
            ">=" => compare(Ordering::is_ge)?,
            _ => return Err(SyntaxError::UnknownOperator),
        };
        let rest = operator.replace("==", "=") + value;
        Ok(Condition { name, test, rest })
    }

    pub(crate) fn matches_header(&self, record: &Record<'_>) -> bool {
        let values = || {
            let headers = record.headers.iter();
            let named = headers.filter(|header| header.key == self.name.as_bytes());
            named.map(|header| header.value)
        };
        let exists = || values().next().is_some();
        let has_equal = |literal: &Literal| {
            values()
                .flatten()
                .any(|value| equals(value, literal.text.needle()))
        };
        match &self.test {
            Test::Exists => exists(),
            Test::Equal(literal) => has_equal(literal),
            Test::NotEqual(literal) => exists() && !has_equal(literal),
            Test::Compare { accepts, bound } => values()
                .flatten()
                .filter_map(|value| number_in(str::from_utf8(value).ok()?))
                .any(|number| accepts(number.compare(bound))),
        }
    }

    pub(crate) fn matches_json(&self, json: &[u8]) -> bool {
        let any_value = |test: &dyn Fn(&str) -> bool| {
            str::from_utf8(json).is_ok_and(|json| any_value_at(json.trim(), &self.name, 0, test))
        };
        let exists = || any_value(&|_| true);
        let has_equal = |literal: &Literal| {
            literal.may_occur_in(json) && any_value(&|value| literal.equals_json(value))
        };
        match &self.test {
            Test::Exists => exists(),
            Test::Equal(literal) => has_equal(literal),
            Test::NotEqual(literal) => exists() && !has_equal(literal),
            Test::Compare { accepts, bound } => any_value(&|value| {
                number_in(value).is_some_and(|number| accepts(number.compare(bound)))
            }),
        }
    }
}

/// Returns the name at the start of a condition, and the text after the name.
fn parse_name(text: &str) -> Result<(String, &str), SyntaxError> {
    if text.starts_with('"') {
        return parse_quoted(text);
    }
    let (name, rest) = text.split_at(text.find(OPERATOR_CHARACTERS).unwrap_or(text.len()));
    let name = name.trim_end();
    if name.is_empty() {
        return Err(SyntaxError::MissingName);
    }
    let has_space = name.contains(char::is_whitespace);
    let uses_colon_as_operator = rest.is_empty() && name.contains(':');
    let has_other_operator = name.starts_with('-') || name.contains(['≤', '≥', '≠']);
    if has_space || uses_colon_as_operator || has_other_operator {
        return Err(SyntaxError::UnquotedName);
    }
    let is_json_path = name.starts_with("$.") || name.contains(['[', ']', '*']);
    let is_json_pointer = name.starts_with('/');
    let is_empty_or_index = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    let has_bad_part = name.split('.').any(is_empty_or_index);
    if is_json_path || is_json_pointer || has_bad_part || name.contains(['"', '\'']) {
        return Err(SyntaxError::InvalidPath);
    }
    Ok((name.to_owned(), rest))
}

/// Returns the contents of the JSON string at the start of `text`, and the text after the string.
fn parse_quoted(text: &str) -> Result<(String, &str), SyntaxError> {
    let mut strings = serde_json::Deserializer::from_str(text).into_iter::<String>();
    match strings.next() {
        Some(Ok(contents)) => Ok((contents, &text[strings.byte_offset()..])),
        Some(Err(_)) | None => Err(SyntaxError::InvalidString),
    }
}

impl Literal {
    fn parse(text: &str) -> Result<Literal, SyntaxError> {
        let literal = |text: &str, number| Literal {
            text: Box::new(Finder::new(text).into_owned()),
            number,
        };
        if text.starts_with('"') {
            let (contents, rest) = parse_quoted(text)?;
            return rest
                .is_empty()
                .then(|| literal(&contents, None))
                .ok_or(SyntaxError::SeveralConditions);
        }
        if text.starts_with(OPERATOR_CHARACTERS) {
            return Err(SyntaxError::UnknownOperator);
        }
        if text.starts_with('\'') {
            return Err(SyntaxError::SingleQuotes);
        }
        if text.starts_with('*') || text.ends_with('*') {
            return Err(SyntaxError::Wildcard);
        }
        if matches!(text, "True" | "False" | "None") {
            return Err(SyntaxError::PythonLiteral);
        }
        let is_list_or_range = text.contains([',', '|']) || text.contains("..");
        let is_conjunction = |word: &str| matches!(&*word.to_lowercase(), "and" | "or");
        let has_conjunction =
            text.split_whitespace().skip(1).any(is_conjunction) || text.contains("&&");
        let has_second_condition = text.contains(['=', '<', '>']) && text.contains([' ', ';', '&']);
        if is_list_or_range || has_conjunction || has_second_condition {
            return Err(SyntaxError::SeveralConditions);
        }
        Ok(literal(text, Number::parse(text)))
    }

    /// A cheap test that spares most records the parsing: unless `json` has escape sequences, text
    /// must appear in it literally. A number may be written in another notation.
    fn may_occur_in(&self, json: &[u8]) -> bool {
        self.number.is_some()
            || self.text.find(json).is_some()
            || memchr::memchr(b'\\', json).is_some()
    }

    fn equals_json(&self, value: &str) -> bool {
        equals(value.as_bytes(), self.text.needle())
            || (self.number.is_some() && Number::parse(value) == self.number)
    }
}

/// Reads a number, or a JSON string that holds a number, which is how Protobuf writes an int64.
fn number_in(value: &str) -> Option<Number> {
    let contents = value
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'));
    Number::parse(contents.unwrap_or(value))
}

/// Returns whether `test` holds for the JSON text of some value at `path`. In an array, every
/// element is tried.
fn any_value_at(json: &str, path: &str, depth: usize, test: &dyn Fn(&str) -> bool) -> bool {
    if path.is_empty() && test(json) {
        return true;
    }
    let descend = |child: &RawValue, path: &str| {
        depth < DEPTH_MAX && any_value_at(child.get(), path, depth + 1, test)
    };
    if json.starts_with('[') {
        let items: Vec<&RawValue> = serde_json::from_str(json).unwrap_or_default();
        return items.into_iter().any(|item| descend(item, path));
    }
    if !json.starts_with('{') {
        return false;
    }
    let fields: BTreeMap<String, &RawValue> = serde_json::from_str(json).unwrap_or_default();
    // Field names are matched as prefixes of the path, because a name can contain dots.
    fields
        .into_iter()
        .any(|(name, child)| match path.strip_prefix(&name) {
            Some("") => descend(child, ""),
            Some(rest) => rest
                .strip_prefix('.')
                .is_some_and(|rest| descend(child, rest)),
            None => false,
        })
}

/// Returns whether `data` is `wanted`, or is a JSON string whose contents are `wanted`.
pub(crate) fn equals(data: &[u8], wanted: &[u8]) -> bool {
    data == wanted
        || (data.starts_with(b"\"")
            && serde_json::from_slice::<String>(data).is_ok_and(|text| text.as_bytes() == wanted))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(json: &str, matching: &[&str], not_matching: &[&str]) {
        let matches = |text: &str| {
            Condition::parse(text)
                .unwrap()
                .matches_json(json.as_bytes())
        };
        for text in matching {
            assert!(matches(text), "{text}");
        }
        for text in not_matching {
            assert!(!matches(text), "{text}");
        }
    }

    #[test]
    fn fields_match_exactly_through_arrays_escapes_and_dotted_names() {
        check(
            r#" {"id": 9007199254740993, "to": {"city": "K\u00f6ln"}, "a.b": [{"c": [1, null]}]}"#,
            &[
                "id=9007199254740993",
                "to.city = Köln",
                "to.city",
                "a.b.c=1",
                "a.b.c=null",
            ],
            &[
                "id=9007199254740992",
                "id=900",
                "city",
                "tocity",
                "to.city=",
                "a.b.c=2",
            ],
        );
    }

    #[test]
    fn ordering_operators_match_only_numbers_and_strings_that_hold_a_number() {
        check(
            r#"{"amount": 800.0, "id": "9007199254740993", "name": "x", "sizes": [1, 5]}"#,
            &[
                "amount>799",
                "amount >= 800",
                "amount<=8e2",
                "id>9007199254740992",
                "sizes>4",
            ],
            &[
                "amount>800",
                "amount<800",
                "id>9007199254740993",
                "name>0",
                "name<=0",
                "none<1",
            ],
        );
    }

    #[test]
    fn not_equal_needs_the_field_and_no_equal_value_in_it() {
        check(
            r#"{"amount": 800.0, "tags": ["a", "b"]}"#,
            &["amount=800", "amount==800", "amount != 1", "tags!=c"],
            &["amount!=800", "tags!=a", "none!=1"],
        );
    }

    #[test]
    fn double_quotes_make_special_characters_searchable() {
        check(
            r#"{"a > b": "=1 and b=2", "token": "YQ==", "state": "OR"}"#,
            &[
                r#""a > b""#,
                r#""a > b" = "=1 and b=2""#,
                "token=YQ==",
                "state=OR",
            ],
            &[r#""a > b"="=1""#],
        );
    }

    #[test]
    fn a_filter_in_an_unsupported_syntax_is_an_error() {
        for text in [
            "a=>800",
            "a=<800",
            "a= >800",
            "a<>1",
            "a===1",
            "a=~x",
            "!a",
            "=1",
            ">1",
            "a>",
            "a>x",
            "a>NaN",
            "a<inf",
            "1<a<9",
            "a=1 and b=2",
            "a=1 OR 2",
            "a=1,b=2",
            "a=1&&b",
            "a gt 1",
            "a:1",
            "$.a=1",
            ".a=1",
            "a[0]=1",
            "a='x'",
            "a=\"x",
            "a=\"x\" or \"y\"",
            "a=x*",
            "a=x,y",
            "a=x|y",
            "a=1..9",
            "a=True",
            "a.0.b=1",
            "/a/b=1",
            "-a",
            "a≥1",
        ] {
            assert!(Condition::parse(text).is_err(), "{text}");
        }
    }
}
