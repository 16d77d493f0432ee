//! Shell completion, including the names of topics, groups and profiles.
//!
//! The shell's script runs `ottla` again on each Tab, with [`VARIABLE`] set and the words typed so
//! far after `--`. An argument's value name, such as `TOPIC`, decides which names it completes.

use std::{env, io, time::Duration};

use clap::{Arg, Command, FromArgMatches as _};
use clap_complete::{ArgValueCandidates, CompleteEnv, CompletionCandidate, Shell, env::Shells};

use crate::{
    arguments::{Connection, Format},
    failure::{Failure, Outcome},
    profile_name::ProfileName,
    run::runtime,
    session::Session,
};

const VARIABLE: &str = "OTTLA_COMPLETE";
/// How long a Tab may wait for the cluster.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Leaves a word that starts with `~` to zsh. The script of clap_complete 4.6 would quote the `~`,
/// so that the completed path no longer names the file.
const ZSH_HOME_PATHS: &str = "
function _ottla() {
    if [[ $PREFIX == '~'* ]]; then _files; else _clap_dynamic_completer_ottla; fi
}
compdef _ottla ottla
";

/// If a completion script started this process, prints the completions for the command line that
/// `root` defines, and exits. Call this before any thread is started.
pub fn complete(root: fn() -> Command) {
    let factory = || with_names(root(), root);
    CompleteEnv::with_factory(factory).var(VARIABLE).complete();
}

/// Writes the completion script for `shell`.
///
/// # Errors
/// The shell is not supported, or `out` cannot be written.
pub fn write_completion_script(shell: Shell, out: &mut dyn io::Write) -> io::Result<()> {
    let shells = Shells::builtins();
    let completer = shells.completer(&shell.to_string());
    let completer = completer.ok_or_else(|| io::Error::other("this shell is not supported"))?;
    completer.write_registration(VARIABLE, "ottla", "ottla", "ottla", out)?;
    match shell {
        Shell::Zsh => out.write_all(ZSH_HOME_PATHS.as_bytes()),
        _ => Ok(()),
    }
}

#[derive(Clone, Copy)]
enum Names {
    Topics,
    Groups,
    Profiles,
}

impl Names {
    fn of(argument: &Arg) -> Option<Names> {
        match argument.get_value_names()?.first()?.as_str() {
            "GROUP" => Some(Names::Groups),
            "PROFILE" => Some(Names::Profiles),
            name if name.starts_with("TOPIC") => Some(Names::Topics),
            _ => None,
        }
    }

    fn list(self, root: fn() -> Command) -> Outcome<Vec<String>> {
        match self {
            Names::Topics => ask_cluster(root, async |session| {
                let metadata = session.admin.describe_topics(None).await?;
                Ok(metadata.topics.keys().map(ToString::to_string).collect())
            }),
            Names::Groups => ask_cluster(root, async |session| {
                Ok(session.admin.list_groups().await?.into_keys().collect())
            }),
            Names::Profiles => Ok(ProfileName::all()?
                .iter()
                .map(ToString::to_string)
                .collect()),
        }
    }
}

/// Makes the arguments of `command` and of its subcommands complete names. A failure completes
/// nothing, because an error message would garble the prompt.
fn with_names(command: Command, root: fn() -> Command) -> Command {
    let complete_names = |argument: Arg| match Names::of(&argument) {
        None => argument,
        Some(names) => argument.add(ArgValueCandidates::new(move || {
            let found = names.list(root).unwrap_or_default().into_iter();
            let safe = found.filter(|name| needs_no_quotes(name));
            safe.map(CompletionCandidate::new).collect::<Vec<_>>()
        })),
    };
    command
        .mut_args(complete_names)
        .mut_subcommands(|subcommand| with_names(subcommand, root))
}

/// Any client can choose a group's name, and bash inserts a completion without quoting it.
fn needs_no_quotes(name: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-/@".contains(c);
    !name.starts_with('-') && name.chars().all(is_plain)
}

/// Runs `request` on the cluster that the command line being completed would connect to.
fn ask_cluster(
    root: fn() -> Command,
    request: impl AsyncFnOnce(&Session) -> Outcome<Vec<String>>,
) -> Outcome<Vec<String>> {
    let words = env::args_os().map(|word| word.to_string_lossy().into_owned());
    let words = join_words(words.skip_while(|word| word != "--").skip(1));
    let invalid = |error: clap::Error| Failure::usage(error.to_string());
    let matches = root().ignore_errors(true).try_get_matches_from(words);
    let matches = matches.map_err(invalid)?;
    let matches = matches.subcommand().map_or(&matches, |(_, below)| below);
    if matches.try_contains_id("bootstrap_server").is_err() {
        return Ok(Vec::new());
    }
    let connection = Connection::from_arg_matches(matches).map_err(invalid)?;
    let runtime = runtime(1)?;
    let names = runtime.block_on(async {
        let session = Session::unconnected(&connection, Format::Table)?;
        let names = tokio::time::timeout(TIMEOUT, request(&session)).await;
        names.unwrap_or_else(|_| Ok(Vec::new()))
    });
    // Do not wait for a DNS lookup that hangs.
    runtime.shutdown_background();
    names
}

/// Joins the words that bash has split at `:` and `=`, as in `-b localhost:9092`, and drops the
/// empty word at the cursor.
fn join_words(words: impl Iterator<Item = String>) -> Vec<String> {
    let mut joined: Vec<String> = Vec::new();
    let mut follows_separator = false;
    for word in words.filter(|word| !word.is_empty()) {
        let is_separator = word.chars().all(|c| c == ':' || c == '=');
        match joined.last_mut() {
            Some(last) if is_separator || follows_separator => last.push_str(&word),
            _ => joined.push(word),
        }
        follows_separator = is_separator;
    }
    joined
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_that_bash_has_split_are_joined() {
        let words = "ottla consume -b a : 1,b : 2 --profile = x ".split(' ');
        let joined = join_words(words.map(str::to_owned));
        assert_eq!(joined, ["ottla", "consume", "-b", "a:1,b:2", "--profile=x"]);
    }

    #[test]
    fn names_that_a_shell_would_interpret_are_not_completed() {
        assert!(needs_no_quotes("billing-eu.v2"));
        for name in ["a b", "$(reboot)", "a;b", "*", "--yes", "a\nb"] {
            assert!(!needs_no_quotes(name), "{name}");
        }
    }
}
