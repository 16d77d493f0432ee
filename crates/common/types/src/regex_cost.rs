//! Estimates what a regular expression costs to compile, which no limit of the `regex` crate
//! bounds.

/// Returns an upper bound on a pattern's number of case-insensitive character classes. Each can
/// take milliseconds to compile.
pub fn folded_classes(text: &str) -> usize {
    let ignores_case = text.split("(?").skip(1).any(|group| {
        let mut flags = group.chars().take_while(char::is_ascii_alphabetic);
        flags.any(|flag| flag == 'i')
    });
    let classes = ["[", r"\p", r"\P", r"\D", r"\S", r"\W", "."];
    let classes = classes.map(|start| text.matches(start).count());
    usize::from(ignores_case) * classes.iter().sum::<usize>()
}
