//! Adds a tip to the usage error for a command or option of rpk, kcat or kafkactl.

use clap::{
    Command, Error,
    builder::StyledStr,
    error::{ContextKind, ContextValue, ErrorKind},
};

/// A tip for the words that one command rejects.
struct Tip {
    /// The top-level command, or an empty string for an error before any command.
    command: &'static str,
    /// The space-separated subcommands, options and `OPTION=VALUE` pairs. `N` is any number.
    words: &'static str,
    text: &'static str,
}

const fn tip(command: &'static str, words: &'static str, text: &'static str) -> Tip {
    Tip {
        command,
        words,
        text,
    }
}

const TOPIC_IS_POSITIONAL: &str = "the topic needs no option: put its name after the command";
const BROKERS: &str = "-b names the brokers";

#[rustfmt::skip]
const TIPS: &[Tip] = &[
    tip("", "-P -C -L -t -b", "kcat's -P, -C and -L are `ottla produce TOPIC`, `ottla consume TOPIC` and `ottla topic list`; -b follows the command"),
    tip("", "-G", "kcat's -G is `ottla consume TOPIC -g GROUP`"),
    tip("topic", "produce", "use `ottla produce TOPIC`"),
    tip("topic", "consume", "use `ottla consume TOPIC`, with --from-beginning to start where rpk does"),
    tip("topic", "ls", "use `ottla topic list`"),
    tip("topic", "add-partitions", "use `ottla topic alter TOPIC --partitions TOTAL`"),
    tip("topic", "alter-config", "use `ottla config set topic/TOPIC KEY=VALUE`"),
    tip("topic", "trim-prefix", "use `ottla topic delete-records`"),
    tip("topic", "-r --regex", "a name may be a glob, such as 'orders-*', or a '/regex/'"),
    tip("topic", "--brokers", BROKERS),
    tip("group", "ls", "use `ottla group list`"),
    tip("group", "seek", "use `ottla group reset-offsets`"),
    tip("group", "offset-delete", "use `ottla group delete-offsets`"),
    tip("group", "--brokers", BROKERS),
    tip("cluster", "info metadata", "use `ottla cluster describe`"),
    tip("cluster", "--brokers", BROKERS),
    tip("profile", "use", "choose a profile with --profile NAME after the command, or with the variable OTTLA_PROFILE"),
    tip("produce", "-t --topic", TOPIC_IS_POSITIONAL),
    tip("produce", "-l", "each line of a file is a record by default; `--input file` sends a file as one record"),
    tip("produce", "-Z --tombstone", "`--null ''` sends an empty value as null"),
    tip("produce", "--brokers", BROKERS),
    tip("consume", "-t --topic", TOPIC_IS_POSITIONAL),
    tip("consume", "-N --tail", "`--last N` prints the last N records"),
    tip("consume", "--offset=start --offset=oldest --offset=earliest --offset=beginning --output=start --output=beginning", "use --from-beginning"),
    tip("consume", "--offset=end --offset=newest --offset=latest --output=end", "the end is the default start"),
    tip("consume", "--offset=:end --output=:end --exit", "use --until-end"),
    tip("consume", "--output=N", "-o is the output format; `--offset N` starts at an offset"),
    tip("consume", "-c --num", "`-n N` exits after N records"),
    tip("consume", "-G", "use --group"),
    tip("consume", "-J", "use `-o json`"),
    tip("consume", "-K", "use `-o key-value --key-separator TEXT`"),
    tip("consume", "-r --regex", "a topic may be a glob, such as 'orders-*', or a '/regex/'"),
    tip("consume", "--brokers", BROKERS),
];

/// Returns `error` with a tip in place of clap's guesses, if the word that it rejects is known from
/// another tool. `arguments` is the command line that `root` has failed to parse.
#[must_use]
pub fn with_spelling_tip(mut error: Error, root: &Command, arguments: &[String]) -> Error {
    let Some(word) = rejected_word(&error) else {
        return error;
    };
    // The error belongs to a command only if the command precedes the rejected word.
    let mut before = arguments.iter().take_while(|argument| **argument != word);
    let command = before.find(|argument| root.find_subcommand(argument).is_some());
    let command = command.map_or("", String::as_str);
    let applies = |tip: &&Tip| tip.command == command && tip.words.split(' ').any(|w| w == word);
    if let Some(tip) = TIPS.iter().find(applies) {
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedArg);
        error.remove(ContextKind::SuggestedValue);
        let tips = ContextValue::StyledStrs(vec![StyledStr::from(tip.text)]);
        error.insert(ContextKind::Suggested, tips);
    }
    error
}

/// Returns the rejected word in the notation of [`Tip::words`].
fn rejected_word(error: &Error) -> Option<String> {
    let context = |kind| error.get(kind).map(ToString::to_string);
    match error.kind() {
        ErrorKind::InvalidSubcommand => context(ContextKind::InvalidSubcommand),
        ErrorKind::UnknownArgument => context(ContextKind::InvalidArg).map(generalize_number),
        ErrorKind::InvalidValue | ErrorKind::ValueValidation => {
            let usage = context(ContextKind::InvalidArg)?;
            let option = usage.split(' ').next()?;
            let value = generalize_number(context(ContextKind::InvalidValue)?);
            Some(format!("{option}={value}"))
        }
        _ => None,
    }
}

fn generalize_number(word: String) -> String {
    match word.parse::<i64>() {
        Ok(..0) => "-N".to_owned(),
        Ok(0..) => "N".to_owned(),
        Err(_) => word,
    }
}

#[cfg(test)]
mod tests {
    use clap::Subcommand as _;

    use super::*;

    fn error(line: &str) -> String {
        let root = crate::run::Command::augment_subcommands(Command::new("ottla"));
        let arguments = Vec::from_iter(line.split(' ').map(str::to_owned));
        let error = root.clone().try_get_matches_from(&arguments).unwrap_err();
        with_spelling_tip(error, &root, &arguments).to_string()
    }

    #[test]
    fn the_spelling_of_another_tool_gets_a_tip_that_names_ours() {
        for (line, ours) in [
            ("ottla -b host -t topic -P", "ottla produce TOPIC"),
            ("ottla topic consume t", "ottla consume TOPIC"),
            ("ottla consume t --offset -2", "--last N"),
            ("ottla consume t -o -20", "--last N"),
            ("ottla consume t -o 20", "--offset N"),
            ("ottla consume t -o beginning", "--from-beginning"),
            ("ottla consume t --offset start", "--from-beginning"),
            ("ottla produce -t t", "needs no option"),
        ] {
            assert!(error(line).contains(ours), "{line}: {}", error(line));
        }
        assert!(!error("ottla acl list -P").contains("kcat"));
    }
}
