//! Runs the user's command as the workload.
//!
//! # Invariants
//! * The command has its own process group, so signals also reach what a wrapper such as `sh` or
//!   `mvn` started. None of its processes outlives the [`Application`], or this process, unless
//!   it left that group within the last [`SURVEY_INTERVAL`].

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    fs,
    io::{self, IsTerminal, PipeWriter, Write},
    os::unix::process::ExitStatusExt,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use rustix::process::{Pid, Signal, getpgid, kill_process_group};
use tokio::{
    process::{Child, Command},
    time::{sleep, timeout},
};

use crate::error::{ChaosError, Context, Result};

const POLL: Duration = Duration::from_millis(50);
pub(crate) const SURVEY_INTERVAL: Duration = Duration::from_millis(500);
/// SIGKILL does not end a process at once if it waits for a disk.
const KILL_WAIT: Duration = Duration::from_secs(5);

/// Environment variables, by name.
pub(crate) type Environment = BTreeMap<&'static str, String>;

/// A running command.
pub(crate) struct Application {
    child: Child,
    /// The command's process group, and the groups that its descendants have started. Empty once
    /// all of them have ended.
    groups: BTreeSet<i32>,
    /// The pids that scans of `/proc` have found in the command's process groups, including
    /// processes that have since ended.
    seen: BTreeSet<i32>,
    /// A shell that kills the command's process groups if `ottla chaos` dies, and the pipe to that
    /// shell. Each line on the pipe lists the current groups; the shell acts when the pipe closes.
    watchdog: Option<(Child, PipeWriter)>,
}

/// How the command ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    /// The command exited with code 0 by itself.
    Finished,
    /// The command exited cleanly after SIGTERM.
    Stopped,
    /// The command still ran after the grace period, and was killed with SIGKILL.
    Killed,
    /// The application's own failure, such as "exited with code 3".
    Failed(String),
}

impl Ending {
    /// Describes the ending without a subject, such as "exited after SIGTERM".
    pub(crate) fn description(&self) -> &str {
        match self {
            Ending::Finished => "exited with code 0",
            Ending::Stopped => "exited after SIGTERM",
            Ending::Killed => "was killed, because it did not exit after SIGTERM",
            Ending::Failed(how) => how,
        }
    }
}

impl Application {
    /// Starts `command` with these further environment variables.
    pub(crate) fn start(
        command: &[OsString],
        environment: &Environment,
        stdout: Stdio,
        stderr: Stdio,
    ) -> Result<Application> {
        let (program, arguments) = command
            .split_first()
            .ok_or_else(|| ChaosError("the command is empty".to_owned()))?;
        // The command must not inherit a terminal as its input: the kernel suspends a background
        // process group that reads from the terminal.
        let stdin = if io::stdin().is_terminal() {
            Stdio::null()
        } else {
            Stdio::inherit()
        };
        let child = Command::new(program)
            .args(arguments)
            .envs(environment)
            .stdin(stdin)
            .stdout(stdout)
            .stderr(stderr)
            .process_group(0)
            .spawn()
            .context(format!("start the application `{}`", program.display()))?;
        let group = child.id().and_then(|pid| i32::try_from(pid).ok());
        let mut application = Application {
            child,
            groups: BTreeSet::new(),
            seen: BTreeSet::new(),
            watchdog: watchdog().ok(),
        };
        application.set_groups(BTreeSet::from_iter(group));
        Ok(application)
    }

    /// Waits until the command exits by itself. Cancel-safe, and can be called again after the
    /// exit.
    pub(crate) async fn exited(&mut self) -> Ending {
        loop {
            match timeout(SURVEY_INTERVAL, self.child.wait()).await {
                Ok(status) => return ending(status, ""),
                // Wrappers such as `timeout` and `setsid` start a group of their own.
                Err(_) => _ = self.find_groups(),
            }
        }
    }

    /// Returns how the command has ended, or `None` if it still runs. Call this every
    /// [`SURVEY_INTERVAL`], so that new process groups of the command are found.
    pub(crate) fn poll(&mut self) -> Option<Ending> {
        self.find_groups();
        self.child
            .try_wait()
            .transpose()
            .map(|status| ending(status, ""))
    }

    /// Returns whether a shell has exited because its command is missing or not executable (POSIX).
    pub(crate) fn could_not_run(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(Some(status)) if matches!(status.code(), Some(126 | 127)))
    }

    /// Returns whether the running process `pid` belongs to the command.
    pub(crate) fn owns(&self, pid: u32) -> bool {
        let group = Pid::from_raw(pid.cast_signed()).and_then(|pid| getpgid(Some(pid)).ok());
        group.is_some_and(|group| self.groups.contains(&group.as_raw_nonzero().get()))
    }

    /// Returns whether the process `pid` belongs to the command, or did so before it ended.
    pub(crate) fn has_had(&self, pid: u32) -> bool {
        self.seen.contains(&pid.cast_signed())
    }

    /// Sends SIGKILL to all of the command's processes, and waits until they have ended.
    pub(crate) async fn kill(mut self) {
        self.signal(Signal::KILL);
        let _ = timeout(KILL_WAIT, self.all_ended()).await;
    }

    /// Sends SIGTERM to all of the command's processes, and SIGKILL to those left after `grace`.
    pub(crate) async fn stop(mut self, grace: Duration) -> Ending {
        let earlier = self.child.try_wait().transpose();
        self.signal(Signal::TERM);
        let is_graceful = timeout(grace, self.all_ended()).await.is_ok();
        let status = self.child.try_wait().transpose();
        if !is_graceful {
            self.signal(Signal::KILL);
            let _ = timeout(KILL_WAIT, self.all_ended()).await;
        }
        match (earlier, status) {
            (Some(status), _) => ending(status, ""),
            (None, Some(status)) if !status.as_ref().is_ok_and(obeys_sigterm) => {
                ending(status, " after SIGTERM")
            }
            (None, Some(_)) if is_graceful => Ending::Stopped,
            (None, _) => Ending::Killed,
        }
    }

    pub(crate) fn signal(&mut self, signal: Signal) {
        self.find_groups();
        for group in self.groups.iter().copied().filter_map(Pid::from_raw) {
            let _ = kill_process_group(group, signal);
        }
    }

    async fn all_ended(&mut self) {
        let _ = self.child.wait().await;
        while self.find_groups() {
            sleep(POLL).await;
        }
    }

    /// Updates `groups` from `/proc`, and returns whether any process is left.
    fn find_groups(&mut self) -> bool {
        if self.groups.is_empty() {
            return false;
        }
        let Ok(processes) = live_processes() else {
            return matches!(self.child.try_wait(), Ok(None));
        };
        let mut members = BTreeSet::new();
        let mut groups = BTreeSet::new();
        loop {
            let count = members.len();
            for process in &processes {
                if self.groups.contains(&process.group) || members.contains(&process.parent) {
                    members.insert(process.pid);
                    groups.insert(process.group);
                }
            }
            if members.len() == count {
                break;
            }
        }
        self.seen.append(&mut members);
        groups.remove(&rustix::process::getpgrp().as_raw_nonzero().get());
        self.set_groups(groups);
        !self.groups.is_empty()
    }

    fn set_groups(&mut self, groups: BTreeSet<i32>) {
        if let Some((_, pipe)) = self.watchdog.as_mut().filter(|_| groups != self.groups) {
            let line = String::from_iter(groups.iter().map(|group| format!("-{group} ")));
            let _ = pipe.write_all((line + "\n").as_bytes());
        }
        self.groups = groups;
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}

fn watchdog() -> io::Result<(Child, PipeWriter)> {
    let (reader, writer) = io::pipe()?;
    let script = "groups=; while read line; do groups=$line; done; kill -s KILL -- $groups";
    let child = Command::new("sh")
        .args(["-c", script])
        .stdin(reader)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0)
        .kill_on_drop(true)
        .spawn()?;
    Ok((child, writer))
}

/// Shells and the JVM report a signal as the exit code 128 + its number.
fn obeys_sigterm(status: &ExitStatus) -> bool {
    let term = Signal::TERM.as_raw();
    status.success() || status.signal() == Some(term) || status.code() == Some(128 + term)
}

fn ending(status: io::Result<ExitStatus>, when: &str) -> Ending {
    Ending::Failed(match status.map(|status| (status.code(), status)) {
        Ok((Some(0), _)) => return Ending::Finished,
        Ok((Some(code), _)) => format!("exited with code {code}{when}"),
        Ok((None, status)) => format!("was ended by {status}{when}"),
        Err(error) => format!("could not be waited for: {error}"),
    })
}

/// Returns whether the process exists, and is no zombie.
pub(crate) fn is_alive(pid: u32) -> bool {
    let stat = fs::read(format!("/proc/{pid}/stat")).unwrap_or_default();
    String::from_utf8_lossy(&stat)
        .rsplit_once(") ")
        .is_some_and(|(_, fields)| !fields.starts_with('Z'))
}

struct ProcessIds {
    pid: i32,
    parent: i32,
    group: i32,
}

/// Returns the ids of each process that is not a zombie (proc_pid_stat(5)).
fn live_processes() -> io::Result<Vec<ProcessIds>> {
    let parse = |entry: fs::DirEntry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let stat = fs::read(entry.path().join("stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
        fields.next().filter(|state| *state != "Z")?;
        Some(ProcessIds {
            pid,
            parent: fields.next()?.parse().ok()?,
            group: fields.next()?.parse().ok()?,
        })
    };
    Ok(fs::read_dir("/proc")?.flatten().filter_map(parse).collect())
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, BufReader};

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    /// Runs a script, and returns once it has printed its first line.
    async fn shell(script: &str) -> (Application, String) {
        let command = ["sh", "-c", script].map(OsString::from);
        let started = Application::start(
            &command,
            &[("KAFKA_BOOTSTRAP_SERVERS", "a:1".to_owned())].into(),
            Stdio::piped(),
            Stdio::null(),
        );
        let mut application = started.unwrap();
        let mut lines = BufReader::new(application.child.stdout.take().unwrap()).lines();
        (application, lines.next_line().await.unwrap().unwrap())
    }

    #[tokio::test]
    async fn an_error_exit_of_the_application_is_a_failure_but_obeying_sigterm_is_not() {
        let (mut failing, line) = shell("echo $KAFKA_BOOTSTRAP_SERVERS; exit 3").await;
        let failed = Ending::Failed("exited with code 3".to_owned());
        assert_eq!((&*line, failing.exited().await), ("a:1", failed.clone()));
        assert_eq!(failing.stop(LONG).await, failed);

        let (obeying, _) = shell("echo; exec sleep 600").await;
        assert_eq!(obeying.stop(LONG).await, Ending::Stopped);

        let missing = Application::start(
            &["/missing".into()],
            &Environment::new(),
            Stdio::null(),
            Stdio::null(),
        );
        assert!(missing.err().unwrap().0.contains("`/missing`"));
    }

    #[tokio::test]
    async fn a_descendant_that_ignores_sigterm_in_another_group_is_killed() {
        let script = r#"setsid sh -c 'trap "" TERM; echo $$; exec sleep 600' & wait"#;
        let (application, pid) = shell(script).await;
        assert_eq!(application.stop(POLL).await, Ending::Killed);
        let pid: i32 = pid.parse().unwrap();
        assert!(
            live_processes()
                .unwrap()
                .iter()
                .all(|process| process.pid != pid)
        );
    }
}
