//! Counts in words.

use std::fmt::Display;

/// Returns, for example, "1 record" or "2 records".
pub fn counted<N: Display + PartialEq + From<u8>>(count: N, noun: &str) -> String {
    let plural = match noun {
        _ if count == N::from(1) => "",
        "batch" => "es",
        _ => "s",
    };
    format!("{count} {noun}{plural}")
}
