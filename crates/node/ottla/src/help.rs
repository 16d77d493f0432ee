//! Lists the commands in `ottla --help` under headings. clap itself can only print one flat list.

use std::fmt::Write as _;

use clap::Command;

/// The headings of `ottla --help`, each with the names of its commands, most used first.
const GROUPS: [(&str, &[&str]); 7] = [
    ("Run a cluster", &["dev", "server"]),
    (
        "Topics and records",
        &["topic", "produce", "consume", "schema"],
    ),
    ("Groups and transactions", &["group", "transaction"]),
    (
        "Operate a cluster",
        &[
            "cluster",
            "config",
            "broker",
            "quorum",
            "backup",
            "clone",
            "mirror",
            "healthcheck",
            "scrub",
            "stray",
            "dump-log",
        ],
    ),
    ("Security", &["user", "acl", "quota", "dev-credentials"]),
    ("Test and measure", &["chaos", "bench"]),
    ("Other", &["profile", "completion", "config-docs"]),
];

/// Returns `root` with a help template that lists its subcommands under the headings of [`GROUPS`].
pub(crate) fn with_grouped_commands(root: Command) -> Command {
    let header = root.get_styles().get_header();
    let literal = root.get_styles().get_literal();
    let names = root.get_subcommands().map(Command::get_name);
    let width = names.map(str::len).max().unwrap_or(0);

    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        let _ = writeln!(template, "\n{header}{heading}:{header:#}");
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let name = command.get_name();
            let about = command.get_about().cloned().unwrap_or_default();
            let _ = writeln!(template, "  {literal}{name:width$}{literal:#}  {about}");
        }
    }
    let _ = writeln!(template, "\n{header}Options:{header:#}");
    root.help_template(template + "{options}{after-help}")
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::arguments::Arguments;

    #[test]
    fn every_command_is_in_exactly_one_help_group() {
        let root = Arguments::command();
        let mut commands = Vec::from_iter(root.get_subcommands().map(Command::get_name));
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, commands);
    }

    #[test]
    fn help_lists_commands_under_headings_before_options_and_examples() {
        let mut root = with_grouped_commands(Arguments::command());
        let help = root.render_help().to_string();
        let positions = [
            "\nUsage: ottla ",
            "\n\nRun a cluster:\n  dev  ",
            "\n\nTopics and records:\n  topic  ",
            "\n\nOptions:\n",
            "\n\nExamples:\n",
        ]
        .map(|part| help.find(part));
        assert!(positions[0].is_some() && positions.is_sorted(), "{help}");
    }
}
