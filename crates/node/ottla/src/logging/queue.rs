//! Writes a server's log lines on a dedicated thread. An unread pipe or a hung disk then blocks
//! only that thread, and the node keeps serving (guarantee `majority-stays-writable`).
//!
//! # Invariants
//! * While the output works, a caller waits until its line is written. So a client cannot flood the
//!   queue to push lines out of the audit log, and a killed process has lost no lines.
//! * While a write is stuck, each caller waits at most once. Lines that do not fit into the queue
//!   are then dropped, and their number is logged later.

use std::{
    io::{self, Write},
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

const THREAD_NAME: &str = "log";
/// Maximum size of the queue while the output is stuck.
const QUEUED_BYTES_MAX: usize = 4 << 20;
/// Maximum size of the queue while the output makes progress. This limit is higher, so that no more
/// lines are dropped once a stuck output resumes.
const SLOW_QUEUED_BYTES_MAX: usize = 2 * QUEUED_BYTES_MAX;
/// Maximum time that a caller waits for its line to be written.
const WRITE_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Default)]
struct State {
    queued: Vec<u8>,
    /// Total bytes queued since the start.
    accepted_bytes: usize,
    /// Total bytes written to the output since the start.
    written_bytes: usize,
    dropped_lines: u64,
    /// The value of `written_bytes` at which a wait last timed out without progress.
    stuck_at: Option<usize>,
}

/// The lines that wait for the writing thread.
#[derive(Default)]
pub(super) struct Queue {
    state: Mutex<State>,
    has_lines: Condvar,
    has_progress: Condvar,
}

impl Queue {
    /// Starts the thread, which runs until the process ends.
    pub(super) fn start(output: impl Write + Send + 'static) -> io::Result<Arc<Queue>> {
        let queue = Arc::new(Queue::default());
        let own = Arc::clone(&queue);
        let thread = std::thread::Builder::new().name(THREAD_NAME.to_owned());
        thread.spawn(move || own.write_to(output))?;
        Ok(queue)
    }

    /// Returns once the line is written, unless the output is stuck.
    pub(super) fn write(&self, line: &[u8]) {
        let mut state = self.state();
        let is_stuck = state.stuck_at == Some(state.written_bytes);
        // A very slow output needs a limit too. It never counts as stuck, but callers time out and
        // keep adding lines.
        let bytes_max = if is_stuck {
            QUEUED_BYTES_MAX
        } else {
            SLOW_QUEUED_BYTES_MAX
        };
        if state.queued.len() + line.len() > bytes_max {
            state.dropped_lines += 1;
            return;
        }
        state.queued.extend_from_slice(line);
        state.accepted_bytes += line.len();
        self.has_lines.notify_one();
        let is_writer = std::thread::current().name() == Some(THREAD_NAME);
        if is_writer || is_stuck {
            return;
        }
        let before = state.written_bytes;
        let end = state.accepted_bytes;
        let waited = self
            .has_progress
            .wait_timeout_while(state, WRITE_TIMEOUT, |state| state.written_bytes < end);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        if state.written_bytes == before {
            state.stuck_at = Some(before);
        }
    }

    fn write_to(&self, mut output: impl Write) {
        loop {
            let waited = self
                .has_lines
                .wait_while(self.state(), |state| state.queued.is_empty());
            let mut state = waited.unwrap_or_else(PoisonError::into_inner);
            let bytes = std::mem::take(&mut state.queued);
            let lines = std::mem::take(&mut state.dropped_lines);
            drop(state);
            if lines > 0 {
                tracing::warn!(
                    lines,
                    "dropped log lines, because standard error was blocked"
                );
            }
            // Write line by line. Other processes may share the pipe, and only small writes to a
            // pipe are atomic.
            for line in bytes.split_inclusive(|byte| *byte == b'\n') {
                let _ = output.write_all(line);
                self.state().written_bytes += line.len();
                self.has_progress.notify_all();
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};

    use super::*;

    #[test]
    fn a_burst_loses_no_line_while_the_pipe_is_read() {
        let (reader, writer) = io::pipe().unwrap();
        let queue = Queue::start(writer).unwrap();
        let count = 3 * QUEUED_BYTES_MAX / 1024;
        let own = Arc::clone(&queue);
        let reading = std::thread::spawn(move || {
            let lines = BufReader::new(reader).lines().take(count);
            lines.take_while(|_| own.state().dropped_lines == 0).count()
        });
        for _ in 0..count {
            queue.write(format!("{:01023}\n", 0).as_bytes());
        }
        assert_eq!(reading.join().unwrap(), count);
    }

    #[test]
    fn a_full_queue_drops_lines_even_if_the_output_is_not_stuck() {
        let queue = Queue::default();
        queue.state().queued = vec![0; SLOW_QUEUED_BYTES_MAX];
        queue.write(b"line\n");
        assert_eq!(queue.state().dropped_lines, 1);
    }

    #[test]
    fn an_unread_pipe_drops_lines_instead_of_blocking_the_caller() {
        let (reader, writer) = io::pipe().unwrap();
        let queue = Queue::start(writer).unwrap();
        let line = |number: usize| format!("{number:01023}\n");
        for number in 0..3 * QUEUED_BYTES_MAX / 1024 {
            queue.write(line(number).as_bytes());
        }
        let accepted = queue.state().accepted_bytes / 1024;
        assert!(queue.state().dropped_lines > 0);

        let lines = BufReader::new(reader).lines().take(accepted);
        let numbers = Vec::from_iter(lines.map(|line| line.unwrap().parse::<usize>().unwrap()));
        assert!(numbers.len() == accepted && numbers[0] == 0 && numbers.is_sorted());
    }
}
