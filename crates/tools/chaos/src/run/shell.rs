//! Runs the user's shell commands: those of `--check` and `--reset`.

use std::{ffi::OsString, path::Path, time::Duration};

use tokio::time::{Instant, sleep, timeout};

use crate::{
    application::{Application, Ending, Environment},
    clock::Clock,
    error::{ChaosError, Context, Result},
    output::{self, Capture, Echo},
};

const LIMIT: Duration = Duration::from_secs(300);
/// How long to wait for the last lines of output after the command has ended. A daemon that the
/// command started may never close the pipe.
const OUTPUT_LIMIT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(10);

pub(super) struct Completed {
    /// How the command failed, such as "exited with code 1". `None` if it succeeded.
    pub failure: Option<String>,
    /// The first and the last lines that the command printed.
    pub output: Vec<String>,
}

/// Runs `command`, with its output in the new file `log`.
///
/// # Errors
/// The shell could not run the command, or the command did not end in time.
pub(super) async fn run(command: &str, environment: &Environment, log: &Path) -> Result<Completed> {
    let step = &format!("run `{command}`");
    let Capture {
        pipe: stdout,
        thread,
    } = output::capture(log, Clock::start(), Echo::Nowhere).context(step)?;
    let stderr = stdout.try_clone().context(step)?;
    let words = ["sh", "-c", command].map(OsString::from);
    let mut shell = Application::start(&words, environment, stdout.into(), stderr.into())?;
    let ending = timeout(LIMIT, shell.exited()).await.context(step)?;
    let could_not_run = shell.could_not_run();
    shell.kill().await;
    let deadline = Instant::now() + OUTPUT_LIMIT;
    while !thread.is_finished() && Instant::now() < deadline {
        sleep(POLL).await;
    }
    let output = output::abridge(log);
    if could_not_run {
        let reason = output.last().map_or("", String::as_str);
        return Err(ChaosError(format!(
            "the shell could not run `{command}`: {reason}"
        )));
    }
    let failure = match ending {
        Ending::Failed(how) => Some(how),
        Ending::Finished | Ending::Stopped | Ending::Killed => None,
    };
    Ok(Completed { failure, output })
}
