//! Compiles a client's regular expression, which has RE2/J's syntax, in bounded time and memory.

use regex::{Regex, RegexBuilder};

use ottla_types::folded_classes;

/// Maximum length of a pattern, which bounds the memory for parsing it.
const PATTERN_BYTES_MAX: usize = 4_096;
const COMPILED_BYTES_MAX: usize = 4 << 20;
const FOLDED_CLASSES_MAX: usize = 16;
const DEPTH_MAX: u32 = 64;

/// Returns a regex that matches whole names, or `None` if the pattern is malformed or too large.
pub fn compile(pattern: &str) -> Option<Regex> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return None;
    }
    let pattern = expand_quotes(pattern);
    if folded_classes(&pattern) > FOLDED_CLASSES_MAX {
        return None;
    }
    let build = |text: &str| {
        RegexBuilder::new(text)
            .size_limit(COMPILED_BYTES_MAX)
            .nest_limit(DEPTH_MAX)
            .build()
            .ok()
    };
    // Check the pattern alone first, because the added group could balance stray parentheses.
    build(&pattern)?;
    build(&format!("^(?:{pattern})$"))
}

/// Rewrites `\Q…\E`, which Java's `Pattern.quote` produces and the `regex` crate lacks.
fn expand_quotes(pattern: &str) -> String {
    let mut expanded = String::new();
    let mut chars = pattern.chars();
    loop {
        if let Some(quoted) = chars.as_str().strip_prefix(r"\Q") {
            let (literal, rest) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            expanded.push_str(&regex::escape(literal));
            chars = rest.chars();
            continue;
        }
        match chars.next() {
            None => return expanded,
            Some('\\') => expanded.extend(['\\'].into_iter().chain(chars.next())),
            Some(other) => expanded.push(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regex_nesting_depth_and_case_folding_are_limited() {
        let nested = |depth| compile(&format!("{}a{}", "(".repeat(depth), ")".repeat(depth)));
        assert!(nested(50).unwrap().is_match("a"));
        assert!(nested(70).is_none());
        let folded = |classes| compile(&format!("(?i){}", "[ab]".repeat(classes)));
        assert!(folded(16).unwrap().is_match(&"A".repeat(16)));
        assert!(folded(17).is_none());
        assert!(compile(&"[ab]".repeat(17)).is_some());
    }
}
