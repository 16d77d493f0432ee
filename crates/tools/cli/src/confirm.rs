//! The question that a destructive command asks first, and `--yes`.
//!
//! At a terminal, the command says what will be lost and waits for an answer. Without one it never
//! reads standard input: it goes ahead if the loss can be undone or an option such as `--unclean`
//! names it, and otherwise fails unless `--yes` is given. A command that is a dry run without
//! `--execute` does not ask.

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

    /// Asks at a terminal, and goes ahead without one. `action` completes "This will ...".
    ///
    /// # Errors
    /// The answer is not yes (exit code 1).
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

    /// Like [`Confirm::ask`], for records or offsets that would be lost for good.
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

/// Whether a person can both see the question and answer it.
fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}
