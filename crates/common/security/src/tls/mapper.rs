//! Maps a client certificate to a principal with `ssl.principal.mapping.rules` (KIP-371).

use std::{fmt::Write as _, str::FromStr};

use regex::bytes::{Regex, RegexBuilder};
use x509_parser::{
    asn1_rs::{Tag, ToDer as _},
    x509::{AttributeTypeAndValue, X509Name},
};

use super::stores::parse_certificate;
use crate::{error::AuthError, principal::Principal};

/// The attribute types that RFC 2253 writes by keyword. All others are written as `OID=#hex`.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// Parsed principal mapping rules. The first rule that matches the whole subject applies.
#[derive(Debug)]
pub struct PrincipalMapper(Vec<Rule>);

#[derive(Debug)]
enum Rule {
    Default,
    Replace {
        anchored: Regex,
        pattern: Regex,
        replacement: String,
        convert_case: fn(&str) -> String,
    },
}

impl PrincipalMapper {
    /// Returns the principal of a verified DER certificate, or an error if no rule matches.
    pub fn principal(&self, certificate: &[u8]) -> Result<Principal, AuthError> {
        let certificate =
            parse_certificate(certificate).map_err(|error| AuthError::new(error.to_string()))?;
        let subject = distinguished_name(certificate.subject())
            .ok_or_else(|| AuthError::new("invalid certificate subject"))?;
        let name = self.map(&subject).ok_or_else(|| {
            AuthError::new(format!(
                "no rule in ssl.principal.mapping.rules matches {subject}"
            ))
        })?;
        Ok(Principal::user(&name))
    }

    fn map(&self, subject: &str) -> Option<String> {
        for rule in &self.0 {
            let Rule::Replace {
                anchored,
                pattern,
                replacement,
                convert_case,
            } = rule
            else {
                return Some(subject.to_owned());
            };
            if anchored.is_match(subject.as_bytes()) {
                let name = pattern.replace_all(subject.as_bytes(), replacement.as_bytes());
                return str::from_utf8(&name).ok().map(convert_case);
            }
        }
        None
    }
}

/// Why `ssl.principal.mapping.rules` cannot be parsed.
#[derive(Debug, thiserror::Error)]
pub enum MappingRuleError {
    #[error("expected DEFAULT or RULE:pattern/replacement/[LU], separated by commas")]
    Syntax,
    #[error(transparent)]
    Pattern(#[from] regex::Error),
}

impl FromStr for PrincipalMapper {
    type Err = MappingRuleError;

    fn from_str(mut text: &str) -> Result<Self, MappingRuleError> {
        // Java's character classes and case folding are ASCII-only by default.
        let compile = |pattern: &str| RegexBuilder::new(pattern).unicode(false).build();
        let mut rules = Vec::new();
        loop {
            text = text.trim_start_matches(|c: char| c == ',' || c.is_whitespace());
            if text.is_empty() {
                return Ok(PrincipalMapper(rules));
            }
            if let Some(rest) = text.strip_prefix("DEFAULT") {
                rules.push(Rule::Default);
                text = rest;
                continue;
            }
            let (source, rest) = text
                .strip_prefix("RULE:")
                .and_then(split_at_slash)
                .ok_or(MappingRuleError::Syntax)?;
            let (replacement, rest) = split_at_slash(rest).ok_or(MappingRuleError::Syntax)?;
            let (flag, rest) = rest.split_once(',').unwrap_or((rest, ""));
            let pattern = compile(source)?;
            rules.push(Rule::Replace {
                anchored: compile(&format!("^(?:{source})$"))?,
                replacement: translate_replacement(replacement, pattern.captures_len()),
                pattern,
                convert_case: match flag.trim() {
                    "" => str::to_owned,
                    "L" => str::to_lowercase,
                    "U" => str::to_uppercase,
                    _ => return Err(MappingRuleError::Syntax),
                },
            });
            text = rest;
        }
    }
}

/// Splits at the first slash that is not escaped by a backslash.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut escaped = false;
    text.split_once(|c| {
        let found = c == '/' && !escaped;
        escaped = c == '\\' && !escaped;
        found
    })
}

/// Converts Java's replacement syntax, in which `$1_a` is group 1 followed by `_a`. As in Kafka, a
/// reference to a missing group is literal text.
fn translate_replacement(java: &str, groups: usize) -> String {
    let mut chars = java.chars().peekable();
    let mut result = String::new();
    while let Some(c) = chars.next() {
        let mut group = String::new();
        while c == '$'
            && let Some(digit) = chars.next_if(|digit| {
                format!("{group}{digit}")
                    .parse()
                    .is_ok_and(|index: usize| index < groups)
            })
        {
            group.push(digit);
        }
        match if c == '\\' {
            chars.next().unwrap_or(c)
        } else {
            c
        } {
            '$' if !group.is_empty() => result.extend(["${", &group, "}"]),
            '$' if c == '\\' || chars.peek() != Some(&'{') => result.push_str("$$"),
            other => result.push(other),
        }
    }
    result
}

/// Formats a name like Java's `X500Principal.getName()`, so that existing ACLs match.
fn distinguished_name(name: &X509Name<'_>) -> Option<String> {
    let mut parts = Vec::new();
    for part in name.iter_rdn() {
        parts.push(
            part.iter()
                .map(attribute)
                .collect::<Option<Vec<_>>>()?
                .join("+"),
        );
    }
    parts.reverse();
    Some(parts.join(","))
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let oid = attribute.attr_type().to_id_string();
    let value = attribute.attr_value();
    let keyword = KEYWORDS
        .iter()
        .find(|(known, _)| *known == oid)
        .map(|(_, keyword)| *keyword);
    let text = match value.tag() {
        Tag::T61String => Some(value.data.iter().copied().map(char::from).collect()),
        _ => attribute.as_str().ok().map(str::to_owned),
    };
    let mut result = format!("{}=", keyword.unwrap_or(&oid));
    let Some(text) = text.filter(|_| keyword.is_some()) else {
        result.push('#');
        for byte in value.to_der_vec().ok()? {
            write!(result, "{byte:02x}").ok()?;
        }
        return Some(result);
    };
    let unpadded =
        text.len() - text.trim_start_matches(' ').len()..text.trim_end_matches(' ').len();
    for (position, c) in text.char_indices() {
        match c {
            '\0' => result.push_str("\\00"),
            c if ",=+<>#;\"\\".contains(c) || !unpadded.contains(&position) => {
                result.extend(['\\', c])
            }
            c => result.push(c),
        }
    }
    Some(result)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_rule_that_matches_the_whole_subject_applies() {
        for (rules, expected) in [
            ("DEFAULT", Some("CN=App,OU=a/b")),
            ("RULE:^CN=(.*?),OU=.*$/$1/L, DEFAULT", Some("app")),
            (
                "RULE:CN=App/x/,RULE:(?i)cn=(.*),ou=(.*)/$1_x@$2/U",
                Some("APP_X@A/B"),
            ),
            (r"RULE:CN=(.*),OU=a\/b/$12\/$7\$/", Some("App2/$7$")),
            ("RULE:CN=(?<name>.*),.*/${name}/", Some("App")),
            ("RULE:CN=App/x/", None),
        ] {
            let mapper: PrincipalMapper = rules.parse().unwrap();
            assert_eq!(mapper.map("CN=App,OU=a/b").as_deref(), expected, "{rules}");
        }
        for rules in ["default", "RULE:a/b", "RULE:(/b/", "RULE:a/b/X"] {
            assert!(rules.parse::<PrincipalMapper>().is_err(), "{rules}");
        }
    }
}
