//! Generates `docs/reference/cli.md` from the `--help` output.

use clap::{Args as _, CommandFactory as _, Parser, builder::StyledStr};

use crate::{
    arguments::{Common, EXIT_CODES},
    run::Command,
};

const HEAD: &str = "\
<!-- Generated from the --help output: `OTTLA_WRITE_DOCS=1 cargo test -p ottla-cli manual`. -->

# Command line

The `ottla` binary contains both the server and the client commands described here. The commands \
work with any Kafka-compatible cluster. `--command-config` names a Kafka client properties file, \
of which the TLS and SASL settings, `bootstrap.servers`, `client.id`, `schema.registry.url` and \
`basic.auth.user.info` are used. Set the bootstrap brokers with \
`-b` or `OTTLA_BOOTSTRAP`, or save them with the properties as a [profile](#ottla-profile). Results are printed as tables, or as JSON with `-o json`; messages go \
to standard error.

At a terminal, a destructive command asks for confirmation, unless you pass `--yes` (`-y`). Without \
a terminal it never asks. It then goes ahead, except that these commands fail without `--yes`:

- `topic purge`, `topic delete-records`, `group delete` and `group delete-offsets`;
- `mirror promote --force`, and `mirror delete` before a promotion;
- `topic delete` with a pattern, of an internal topic, or on Apache Kafka, which cannot undelete a topic;
- `topic alter -r` to a replication factor below a configured `min.insync.replicas`.

Without a terminal, `--unclean` and `--permanent` count as `--yes`. A command that only does a dry \
run unless you pass `--execute` never asks.

";

const CONNECTION_HEAD: &str = "
## Connection options

All commands take these options, except `chaos`, `dump-log` and `healthcheck`. The sections below do \
not repeat them. `consume` has other values for `--output`.

";

#[derive(Parser)]
#[command(name = "ottla", disable_help_subcommand = true)]
struct Page {
    #[command(subcommand)]
    _command: Command,
}

/// Returns the contents of `docs/reference/cli.md`.
fn manual() -> String {
    let mut page = format!("{HEAD}{EXIT_CODES}\n{CONNECTION_HEAD}");
    push_help(&mut page, connection_options());
    let mut root = Page::command().term_width(96);
    root.build();
    for command in root.get_subcommands_mut() {
        describe(&mut page, command, 2, None);
    }
    page
}

/// Returns a command whose help consists of only the options that most commands share.
fn connection_options() -> clap::Command {
    Common::augment_args(clap::Command::new("ottla"))
        .disable_help_flag(true)
        .help_template("Connection:\n{options}")
}

/// Appends a section for `command`, and one for each of its subcommands. `above` is the parent's
/// examples, which are not repeated.
fn describe(
    page: &mut String,
    command: &mut clap::Command,
    depth: usize,
    above: Option<&StyledStr>,
) {
    let name = command.get_bin_name().unwrap_or_default();
    page.push_str(&format!("\n{} {name}\n\n", "#".repeat(depth)));

    let shared = connection_options();
    let is_shared = |option: &clap::Arg| {
        shared.get_arguments().any(|other| {
            other.get_id() == option.get_id()
                && other.get_help_heading() == option.get_help_heading()
        })
    };
    let connects = command
        .get_arguments()
        .any(|option| option.get_id() == "bootstrap_server");
    // Show even the options that `-h` hides, but not those that the top of the page lists.
    let mut shown = command.clone().mut_args(|option| {
        let is_listed_at_top = connects && is_shared(&option);
        option.hide_short_help(is_listed_at_top)
    });
    let examples = command.get_after_help().cloned();
    if examples.as_ref() == above {
        shown = shown.after_help(None::<&str>);
    }
    push_help(page, shown);

    for sub in command.get_subcommands_mut() {
        if sub.get_name() != "help" {
            describe(page, sub, depth + 1, examples.as_ref());
        }
    }
}

/// Appends the `-h` output of `command` as a code block.
fn push_help(page: &mut String, mut command: clap::Command) {
    page.push_str("```text\n");
    for line in command.render_help().to_string().trim_end().lines() {
        page.push_str(line.trim_end());
        page.push('\n');
    }
    page.push_str("```\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_argument_definitions_pass_claps_checks() {
        Page::command().debug_assert();
    }

    #[test]
    fn every_command_has_an_example() {
        fn check(command: &clap::Command) {
            for sub in command.get_subcommands() {
                let help = sub.get_after_help().map(ToString::to_string);
                let help = help.unwrap_or_default();
                assert!(help.contains("Examples:"), "{} has none", sub.get_name());
                check(sub);
            }
        }
        check(&Page::command());
    }

    #[test]
    fn the_committed_cli_reference_matches_the_help() {
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../../docs/reference/cli.md"
        );
        if std::env::var_os("OTTLA_WRITE_DOCS").is_some() {
            std::fs::write(path, manual()).unwrap();
        }
        let committed = std::fs::read_to_string(path).unwrap_or_default();
        let hint = "run `OTTLA_WRITE_DOCS=1 cargo test -p ottla-cli manual`";
        assert!(
            committed == manual(),
            "docs/reference/cli.md is not up to date: {hint}"
        );
    }
}
