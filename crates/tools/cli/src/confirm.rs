//! The confirmation prompt of destructive commands, and the `--yes` option that skips it.
//!
//! At a terminal, a command says what will be lost and waits for an answer. Without a terminal, it
//! never reads standard input. It then proceeds if the loss can be undone, or if the user accepted
//! the loss with an option such as `--unclean`; otherwise it fails unless `--yes` is given. A
//! command that only does a dry run unless `--execute` is given never asks.

use std::io::{self, IsTerminal};

use clap::Args;

use crate::{
    failure::{Failure, Outcome},
    text::one_line,
};

/// The `--yes` option of a destructive command.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Confirm {
    /// Do not ask for confirmation
    #[arg(long, short = 'y')]
    yes: bool,
}

impl Confirm {
    pub(crate) const fn is_given(self) -> bool {
        self.yes
    }

    /// Asks for confirmation at a terminal, and succeeds without asking if there is no terminal.
    /// `action` completes the sentence "This will ...".
    ///
    /// # Errors
    /// Fails with exit code 1 if the answer is not yes.
    pub(crate) fn ask(self, action: &str) -> Outcome {
        if self.yes || !is_interactive() {
            return Ok(());
        }
        eprint!("This will {}.\nContinue? [y/N] ", one_line(action));
        let mut answer = String::new();
        io::stdin().read_line(&mut answer)?;
        match answer.trim().to_ascii_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            _ => Err(Failure::failed("cancelled; nothing was changed")),
        }
    }

    /// Like [`Confirm::ask`], for records or offsets that would be lost permanently.
    ///
    /// # Errors
    /// Also fails if there is neither a terminal nor `--yes` (exit code 2).
    pub(crate) fn require(self, action: &str) -> Outcome {
        if self.yes || is_interactive() {
            return self.ask(action);
        }
        Err(Failure::usage(format!("this would {}", one_line(action)))
            .hint("nothing was changed: there is no terminal to ask at, so confirm with --yes"))
    }
}

/// Returns whether a person can see a prompt on standard error and answer it on standard input.
fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}
