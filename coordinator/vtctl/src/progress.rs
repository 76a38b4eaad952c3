//! Shows what a command is waiting for, always on stderr: a spinner on a terminal, otherwise a line whenever the text
//! changes.

use std::{
    io::IsTerminal as _,
    time::{Duration, Instant},
};

use indicatif::{ProgressBar, ProgressStyle};

/// How often the spinner turns: smooth, and nothing for the CPU.
const SPINNER_INTERVAL: Duration = Duration::from_millis(120);

/// Between two figures where there is no terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(5);
/// What is over sooner needs no words.
const QUIET: Duration = Duration::from_secs(1);

/// One thing that takes time.
pub struct Progress {
    bar: Option<ProgressBar>,
    last: String,
    /// Nothing is said before.
    speaks_at: Instant,
}

impl Progress {
    /// Starts with a text.
    pub fn start(text: &str) -> Self {
        let mut progress = Self {
            bar: None,
            last: String::new(),
            speaks_at: Instant::now(),
        };
        progress.step(text);
        progress
    }

    /// Starts what is often over at once: nothing is said in the first second.
    pub fn quietly() -> Self {
        Self {
            bar: None,
            last: String::new(),
            speaks_at: Instant::now() + QUIET,
        }
    }

    /// Waits for work, and says `text` once that takes a while.
    pub async fn during<T>(text: &str, work: impl Future<Output = T>) -> T {
        let mut work = Box::pin(work);
        if let Ok(outcome) = tokio::time::timeout(QUIET, &mut work).await {
            return outcome;
        }
        let _progress = Self::start(text);
        work.await
    }

    /// Says how far it is.
    pub fn step(&mut self, text: &str) {
        if self.last == text || Instant::now() < self.speaks_at {
            return;
        }
        text.clone_into(&mut self.last);
        if self.bar.is_none() && std::io::stderr().is_terminal() {
            self.bar = Some(spinner());
        }
        match &self.bar {
            Some(bar) => bar.set_message(text.to_owned()),
            None => crate::output::note(text),
        }
    }

    /// Says a figure that changes all the time: a log gets a line of it now and then.
    pub fn count(&mut self, text: &str) {
        if Instant::now() >= self.speaks_at {
            self.step(text);
            let pause = if self.bar.is_some() {
                SPINNER_INTERVAL
            } else {
                LINE_INTERVAL
            };
            self.speaks_at = Instant::now() + pause;
        }
    }

    /// The last words; they stay on the terminal.
    pub fn finish(self, text: &str) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
        crate::output::note(text);
    }

    /// Ends, and leaves the last text on the terminal. A log already has it.
    pub fn keep(self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
            crate::output::note(&self.last);
        }
    }
}

fn spinner() -> ProgressBar {
    let bar = ProgressBar::new_spinner();
    if let Ok(style) = ProgressStyle::with_template("{spinner} {wide_msg} {elapsed}") {
        bar.set_style(style);
    }
    bar.enable_steady_tick(SPINNER_INTERVAL);
    bar
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}
