//! Writes log lines on a thread of its own, so that a hung disk or a full pipe doesn't stop every
//! thread that logs.
//!
//! A caller waits until its line is written, so an exit or an abort loses none.
//! But once a line is overdue, nobody waits until the output has caught up.

use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

/// How long a caller waits for its line.
pub const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
/// While the output is behind by this many bytes, new lines are dropped and counted.
const CAPACITY: usize = 1 << 20;

#[derive(Default)]
pub struct Spool {
    write_timeout: Duration,
    state: Mutex<State>,
    has_lines: Condvar,
    has_written: Condvar,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    accepted: u64,
    written: u64,
    dropped: u64,
    is_behind: bool,
}

impl Spool {
    /// Starts the thread, which lasts as long as the process.
    pub fn start(write_timeout: Duration, output: impl Fn(&[u8]) + Send + 'static) -> io::Result<Arc<Self>> {
        let spool = Arc::new(Self {
            write_timeout,
            ..Self::default()
        });
        let drained = Arc::clone(&spool);
        std::thread::Builder::new()
            .name("log".to_owned())
            .spawn(move || drained.drain(&output))?;
        Ok(spool)
    }

    fn drain(&self, output: &dyn Fn(&[u8])) {
        let mut state = self.state.lock();
        loop {
            if let Some(line) = state.lines.pop_front() {
                MutexGuard::unlocked(&mut state, || output(&line));
                state.bytes -= line.len();
                state.written += 1;
                self.has_written.notify_all();
            } else if state.dropped > 0 {
                let lines = std::mem::take(&mut state.dropped);
                // `is_behind` is still set, so this thread doesn't wait for itself.
                MutexGuard::unlocked(&mut state, || {
                    tracing::warn!(lines, "failed to write log lines while the output was blocked");
                });
            } else {
                state.is_behind = false;
                self.has_lines.wait(&mut state);
            }
        }
    }
}

impl Write for &Spool {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut state = self.state.lock();
        if state.is_behind && state.bytes >= CAPACITY {
            state.dropped += 1;
            return Ok(line.len());
        }
        state.lines.push_back(line.to_vec());
        state.bytes += line.len();
        state.accepted += 1;
        let number = state.accepted;
        self.has_lines.notify_one();
        let must_wait = |state: &mut State| !state.is_behind && state.written < number;
        self.has_written
            .wait_while_for(&mut state, must_wait, self.write_timeout);
        if must_wait(&mut state) {
            state.is_behind = true;
            self.has_written.notify_all();
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{CAPACITY, Duration, Spool, Write as _};
    use std::sync::mpsc;

    #[test]
    fn a_line_is_written_when_the_call_returns() {
        let (output, written) = mpsc::channel();
        let spool = Spool::start(Duration::from_secs(600), move |line| {
            output.send(line[0]).unwrap()
        })
        .unwrap();
        for number in 0..20 {
            (&*spool).write_all(&[number]).unwrap();
            assert_eq!(written.try_recv(), Ok(number));
        }
    }

    #[test]
    fn a_blocked_output_holds_no_caller_and_gets_the_first_lines_later() {
        let (output, written) = mpsc::sync_channel(0);
        let spool = Spool::start(Duration::from_millis(1), move |line| {
            output.send(line[0]).unwrap()
        })
        .unwrap();
        for number in 0..10 {
            (&*spool).write_all(&vec![number; CAPACITY / 4]).unwrap();
        }
        assert_eq!(spool.state.lock().dropped, 6);
        assert_eq!(written.iter().take(4).collect::<Vec<_>>(), [0, 1, 2, 3]);
    }
}
