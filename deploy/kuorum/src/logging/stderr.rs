//! Writes the log on a thread of its own, so that a pipe that nobody reads does not stop a server.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use kuorum_ctl::cli::terminal::printable_json;
use parking_lot::{Condvar, Mutex};

/// How long a caller waits for its line. A line that has been written survives a crash, and precedes later output.
const WRITE_TIMEOUT: Duration = Duration::from_millis(100);
/// Further lines are dropped and counted.
const QUEUED_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub struct Queued {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    lines: Vec<u8>,
    /// The numbers of the last line that was queued, and of the last that was written.
    queued: u64,
    written: u64,
    /// Whether a caller has given up. Nobody waits until the queue has drained.
    is_stalled: bool,
}

impl Queued {
    pub fn start(output: impl Write + Send + 'static) -> io::Result<Arc<Self>> {
        let queue = Arc::new(Queued::default());
        let writer = queue.clone();
        std::thread::Builder::new()
            .name("log".to_owned())
            .spawn(move || writer.write_to(output))?;
        Ok(queue)
    }

    fn write_to(&self, mut output: impl Write) {
        loop {
            let mut state = self.state.lock();
            self.changed.wait_while(&mut state, |state| state.lines.is_empty());
            let lines = std::mem::take(&mut state.lines);
            let last = state.queued;
            drop(state);

            // A log that cannot be written has no place to say so.
            let _ = output.write_all(&lines);
            let mut state = self.state.lock();
            state.written = last;
            state.is_stalled &= !state.lines.is_empty();
            self.changed.notify_all();
        }
    }
}

impl Write for &Queued {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // Any line may quote a client, and is read in a terminal. JSON's escapes suit both formats of the log.
        let printable = printable_json(&String::from_utf8_lossy(line));
        let mut state = self.state.lock();
        if state.lines.len() >= QUEUED_BYTES_MAX {
            drop(state);
            metrics::counter!("kuorum_log_lines_dropped_total").increment(1);
            return Ok(line.len());
        }

        state.lines.extend_from_slice(printable.as_bytes());
        state.queued += 1;
        let number = state.queued;
        self.changed.notify_all();

        let is_waiting = |state: &mut State| state.written < number && !state.is_stalled;
        if self.changed.wait_while_for(&mut state, is_waiting, WRITE_TIMEOUT).timed_out() {
            state.is_stalled = true;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};

    use super::*;

    #[test]
    fn a_character_that_reorders_a_line_is_escaped() {
        let (pipe, output) = io::pipe().unwrap();
        (&*Queued::start(output).unwrap())
            .write_all("user é\u{202e}nimda\n".as_bytes())
            .unwrap();
        assert_eq!(BufReader::new(pipe).lines().next().unwrap().unwrap(), "user é\\u202enimda");
    }

    #[test]
    fn a_full_pipe_blocks_nobody_and_the_lines_that_fit_keep_their_order() {
        let (pipe, output) = io::pipe().unwrap();
        let queue = Queued::start(output).unwrap();
        for number in 0..4000 {
            (&*queue).write_all(format!("{number:01000}\n").as_bytes()).unwrap();
        }
        assert!(queue.state.lock().lines.len() < QUEUED_BYTES_MAX + 1001);

        let numbers = BufReader::new(pipe).lines().map(|line| line.unwrap().parse::<u32>().unwrap());
        assert!(numbers.take(1000).eq(0..1000));
    }
}
