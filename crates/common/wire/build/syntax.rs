//! Parses message definitions: `//` comment lines, and statements of this form.
//!
//! ```text
//! message Name [key=N] since=N until=N flexible=N: field, field;
//!   struct Name: field, field;
//! ```
//!
//! A struct belongs to the message before it. A field is `Name type options`, and a type is a Kafka
//! primitive, a struct's name or an array `[]type`.
//!
//! | option | meaning |
//! |---|---|
//! | `as=topicName` | the value is wrapped in this newtype |
//! | `since=N`, `until=N` | inclusive version bounds |
//! | `tag=N` | a tagged field (KIP-482) |
//! | `default=V` | the default, if it is not zero or empty |
//! | `nullable` | the value may be null |
//! | `ignorable` | a version without the field drops its value instead of failing to encode |

/// A message or one of its structs.
pub(crate) struct Struct {
    pub(crate) head: Declaration,
    pub(crate) fields: Vec<Declaration>,
}

/// A field, or the head of a statement.
pub(crate) struct Declaration {
    pub(crate) name: &'static str,
    /// A field's type, or the statement's keyword.
    pub(crate) kind: &'static str,
    options: Vec<&'static str>,
}

impl Declaration {
    fn parse(text: &'static str) -> Option<Declaration> {
        let mut words = text.split_whitespace();
        let (name, kind) = match (words.next()?, words.next()?) {
            (keyword @ ("message" | "struct"), name) => (name, keyword),
            field => field,
        };
        let options = words.collect();
        Some(Declaration {
            name,
            kind,
            options,
        })
    }

    pub(crate) fn has(&self, flag: &str) -> bool {
        self.options.contains(&flag)
    }

    pub(crate) fn option(&self, key: &str) -> Option<&'static str> {
        let mut options = self.options.iter();
        options.find_map(|option| option.strip_prefix(key)?.strip_prefix('='))
    }

    /// Returns the first and the last version, as Rust expressions.
    pub(crate) fn versions(&self) -> (&'static str, &'static str) {
        (
            self.option("since").unwrap_or("0"),
            self.option("until").unwrap_or("i16::MAX"),
        )
    }
}

pub(crate) fn parse(text: &'static str) -> Vec<Struct> {
    let lines = text.split_inclusive('\n');
    let lines = lines.filter(|line| !line.trim_start().starts_with("//"));
    let statements = String::from_iter(lines).leak();
    let statement = |text: &'static str| {
        let (head, fields) = text.split_once(':').expect("a colon after the name");
        Struct {
            head: Declaration::parse(head).expect("a keyword and a name"),
            fields: fields.split(',').filter_map(Declaration::parse).collect(),
        }
    };
    statements
        .trim()
        .split_terminator(';')
        .map(statement)
        .collect()
}
