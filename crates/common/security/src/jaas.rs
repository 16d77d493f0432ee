//! Parses `sasl.jaas.config` and JAAS files. Errors never quote the input, which holds passwords.

use crate::{
    error::SettingError,
    properties::{Properties, is_kafka_class},
    protocol::Mechanism,
};

pub(crate) const CONFIG_KEY: &str = "sasl.jaas.config";
/// The key that names a JAAS file.
pub const FILE_KEY: &str = "java.security.auth.login.config";
const PLAIN_MODULE: &str = "PlainLoginModule";
const CONTROL_FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

/// A login module's class name and options.
type Module = (String, Properties);

/// Returns the options of the mechanism's login module, which are empty without a JAAS config.
pub(crate) fn options(
    properties: &Properties,
    mechanism: Mechanism,
) -> Result<Properties, SettingError> {
    // Kafka's two password modules are interchangeable for `username` and `password`.
    let names: &[&str] = match mechanism {
        Mechanism::Plain => &[PLAIN_MODULE, "ScramLoginModule"],
        Mechanism::Scram(_) => &["ScramLoginModule", PLAIN_MODULE],
        Mechanism::OAuthBearer => &["OAuthBearerLoginModule"],
    };
    module_options(properties, mechanism, names)
}

/// Returns the options that define the users of PLAIN. They come only from where Kafka reads them.
pub(crate) fn plain_users(properties: &Properties) -> Result<Properties, SettingError> {
    if lacks_mechanism(properties) && properties.get(FILE_KEY).is_none() {
        let key = properties.most_specific_key(CONFIG_KEY);
        let reason =
            format!("defines no users, because its name has no mechanism: rename it to {key}");
        return Err(properties.error(CONFIG_KEY, reason));
    }
    module_options(properties, Mechanism::Plain, &[PLAIN_MODULE])
}

/// Returns a warning if a JAAS file applies in the place of a listener's `sasl.jaas.config`.
pub(crate) fn ignored_line(properties: &Properties) -> Option<SettingError> {
    let reason = "is ignored, because its name has no mechanism; the JAAS file applies";
    (lacks_mechanism(properties) && properties.get(FILE_KEY).is_some())
        .then(|| properties.error(CONFIG_KEY, reason))
}

/// Returns whether a server's `sasl.jaas.config` is set without the prefix of both the listener and
/// the mechanism. Kafka ignores such a line.
fn lacks_mechanism(properties: &Properties) -> bool {
    properties.listener().is_some()
        && properties.get(CONFIG_KEY).is_some()
        && properties.full_key(CONFIG_KEY) != properties.most_specific_key(CONFIG_KEY)
}

/// Returns the options of the first of the login modules `names` that is configured.
fn module_options(
    properties: &Properties,
    mechanism: Mechanism,
    names: &[&str],
) -> Result<Properties, SettingError> {
    let (key, modules) = match (properties.get(CONFIG_KEY), properties.get(FILE_KEY)) {
        (Some(text), None) => (CONFIG_KEY, parse_config(text)),
        (Some(text), Some(_)) if !lacks_mechanism(properties) => (CONFIG_KEY, parse_config(text)),
        (_, Some(path)) => (FILE_KEY, read_section(path, properties.listener())),
        (None, None) => return Ok(Properties::default()),
    };
    let modules = modules.map_err(|reason| properties.error(key, reason))?;
    let found = names.iter().find_map(|name| {
        modules
            .iter()
            .find(|(class, _)| is_kafka_class(class, name))
    });
    match found {
        Some((_, options)) => Ok(options.clone()),
        None if modules.is_empty() => Ok(Properties::default()),
        None => Err(properties.error(
            key,
            format!(
                "{mechanism} needs Kafka's {}; other login modules are not supported",
                names[0]
            ),
        )),
    }
}

/// Returns the options in a value of `sasl.jaas.config`, or none if the value is malformed.
pub(crate) fn inline_options(text: &str) -> impl Iterator<Item = Properties> {
    parse_config(text)
        .into_iter()
        .flatten()
        .map(|(_, options)| options)
}

/// Why a JAAS config cannot be read. It quotes none of the text, which holds passwords.
#[derive(Debug, thiserror::Error)]
enum JaasError {
    #[error(transparent)]
    Inline(#[from] SyntaxError),
    #[error("expected exactly one login module")]
    SeveralModules,
    #[error("read {path}: {error}")]
    Read { path: String, error: std::io::Error },
    #[error("{path} line {line}: {error}")]
    File {
        path: String,
        line: usize,
        error: SyntaxError,
    },
}

/// The part of a JAAS text that is missing or malformed.
#[derive(Debug, thiserror::Error)]
enum SyntaxError {
    #[error("expected a section name and {{")]
    Section,
    #[error("expected a login module class")]
    Class,
    #[error("expected a control flag such as `required` after the login module")]
    ControlFlag,
    #[error("a login module must end with a semicolon")]
    Semicolon,
    #[error("expected an option of the form name=\"value\"")]
    Option,
}

fn parse_config(text: &str) -> Result<Vec<Module>, JaasError> {
    let mut parser = Parser(text);
    let module = parser.module()?;
    if !parser.at_end() {
        return Err(JaasError::SeveralModules);
    }
    Ok(vec![module])
}

fn read_section(path: &str, listener: Option<&str>) -> Result<Vec<Module>, JaasError> {
    let text = ottla_text::read_file(path).map_err(|error| JaasError::Read {
        path: path.to_owned(),
        error,
    })?;
    let mut parser = Parser(&text);
    let sections = parser.sections().map_err(|error| {
        let line = text[..text.len() - parser.0.len()].split('\n').count();
        JaasError::File {
            path: path.to_owned(),
            line,
            error,
        }
    })?;
    let section = |wanted: &str| sections.iter().find(|(name, _)| name == wanted);
    let found = match listener {
        Some(listener) => section(&format!("{listener}.KafkaServer")).or(section("KafkaServer")),
        None => section("KafkaClient"),
    };
    Ok(found
        .map(|(_, modules)| modules.clone())
        .unwrap_or_default())
}

/// The unparsed rest of a JAAS text.
struct Parser<'a>(&'a str);

impl Parser<'_> {
    fn sections(&mut self) -> Result<Vec<(String, Vec<Module>)>, SyntaxError> {
        let mut sections = Vec::new();
        while !self.at_end() {
            let name = self
                .word()
                .filter(|_| self.eat('{'))
                .ok_or(SyntaxError::Section)?;
            let mut modules = Vec::new();
            while !self.eat('}') {
                modules.push(self.module()?);
            }
            self.eat(';');
            sections.push((name, modules));
        }
        Ok(sections)
    }

    fn module(&mut self) -> Result<Module, SyntaxError> {
        let class = self.word().ok_or(SyntaxError::Class)?;
        self.word()
            .filter(|flag| CONTROL_FLAGS.contains(&flag.to_ascii_lowercase().as_str()))
            .ok_or(SyntaxError::ControlFlag)?;
        let mut options = Vec::new();
        while !self.eat(';') {
            let key = self.word().ok_or(SyntaxError::Semicolon)?;
            let value = if self.eat('=') { self.word() } else { None };
            options.push((key, value.ok_or(SyntaxError::Option)?));
        }
        Ok((class, options.into_iter().collect()))
    }

    /// Skips whitespace and comments, and returns whether the text has ended.
    fn at_end(&mut self) -> bool {
        loop {
            self.0 = self.0.trim_start();
            let terminator = match self.0.get(..2) {
                Some("//") => "\n",
                Some("/*") => "*/",
                _ => return self.0.is_empty(),
            };
            self.0 = self.0[2..]
                .split_once(terminator)
                .map_or("", |(_, rest)| rest);
        }
    }

    fn eat(&mut self, symbol: char) -> bool {
        let found = !self.at_end() && self.0.starts_with(symbol);
        if found {
            self.0 = &self.0[symbol.len_utf8()..];
        }
        found
    }

    /// Reads a bare word or a quoted string.
    fn word(&mut self) -> Option<String> {
        let Some(quote) = ['"', '\''].into_iter().find(|quote| self.eat(*quote)) else {
            let end = self
                .0
                .find(|c: char| c.is_whitespace() || "=;{}\"'".contains(c));
            let (word, rest) = self.0.split_at(end.unwrap_or(self.0.len()));
            self.0 = rest;
            return (!word.is_empty()).then(|| word.to_owned());
        };
        let mut chars = self.0.chars();
        let mut word = String::new();
        loop {
            word.push(match chars.next()? {
                '\\' => match chars.next()? {
                    'n' => '\n',
                    'r' => '\r',
                    't' => '\t',
                    escaped => escaped,
                },
                c if c == quote => break,
                c => c,
            });
        }
        self.0 = chars.as_str();
        Some(word)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_escapes_and_comments_are_parsed() {
        let text =
            "// a\nS { a.B REQUIRED /* ; */ u=admin p = \"a;\\\"//\" \"x@y\"='z'; c.D optional; };";
        let (name, modules) = Parser(text).sections().unwrap().remove(0);
        assert_eq!((name.as_str(), modules.len()), ("S", 2));
        let options: Vec<_> = modules[0].1.iter().collect();
        assert_eq!(options, [("p", "a;\"//"), ("u", "admin"), ("x@y", "z")]);
    }

    #[test]
    fn errors_do_not_quote_the_input() {
        for text in [
            "a hunter2;",
            "a required hunter2;",
            "a required p=\"hunter2;",
            "a required p=hunter2",
            "a required; hunter2",
        ] {
            assert!(
                !parse_config(text)
                    .unwrap_err()
                    .to_string()
                    .contains("hunter2")
            );
        }
    }
}
