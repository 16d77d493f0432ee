//! Generates `docs/reference/cli.md` from the `--help` output.

use clap::{CommandFactory as _, Parser};

use crate::{arguments::EXIT_CODES, run::Command};

const HEAD: &str = "\
<!-- Generated from the --help output: `OTTLA_WRITE_DOCS=1 cargo test -p ottla-cli manual`. -->

# Command line

The `ottla` binary contains both the server and the client commands described here. The commands \
work with any Kafka-compatible cluster. `--command-config` names a Kafka client properties file, \
of which the TLS and SASL settings, `bootstrap.servers`, `client.id`, `schema.registry.url` and \
`basic.auth.user.info` are used. Set the bootstrap brokers with \
`-b` or `OTTLA_BOOTSTRAP`. Results are printed as tables, or as JSON with `-o json`; messages go \
to standard error.

A command that destroys something asks first at a terminal, unless it has `--yes` (`-y`). Without a \
terminal it never reads an answer. It then needs `--yes` if records or committed offsets would be lost \
for good: `topic purge`, `topic delete-records`, `group delete`, `group delete-offsets`, \
`mirror promote --force`, `mirror delete` before a promotion, and \
`topic delete` of an internal topic or on Apache Kafka, which cannot undelete. So does \
`topic alter -r` below a `min.insync.replicas` that is set. `--unclean` and \
`--permanent` count as `--yes` there. A command that is a dry run without `--execute` never asks.

";

#[derive(Parser)]
#[command(name = "ottla", disable_help_subcommand = true)]
struct Page {
    #[command(subcommand)]
    _command: Command,
}

/// Returns the contents of `docs/reference/cli.md`.
fn manual() -> String {
    let mut page = format!("{HEAD}{EXIT_CODES}\n");
    let mut root = Page::command().term_width(96);
    root.build();
    for command in root.get_subcommands_mut() {
        describe(&mut page, command, 2);
    }
    page
}

fn describe(page: &mut String, command: &mut clap::Command, depth: usize) {
    let name = command.get_bin_name().unwrap_or_default().to_owned();
    let is_leaf = command
        .get_subcommands()
        .all(|sub| sub.get_name() == "help");
    page.push_str(&format!("\n{} {name}\n\n", "#".repeat(depth)));
    // The page also has the options that `-h` leaves out.
    let mut whole = command
        .clone()
        .mut_args(|option| option.hide_short_help(false));
    let text = whole.render_help().to_string();
    page.push_str("```text\n");
    for line in text.trim_end().lines() {
        page.push_str(line.trim_end());
        page.push('\n');
    }
    page.push_str("```\n");
    if is_leaf {
        return;
    }
    for sub in command.get_subcommands_mut() {
        if sub.get_name() != "help" {
            describe(page, sub, depth + 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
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
    fn the_page_in_docs_is_up_to_date() {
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
