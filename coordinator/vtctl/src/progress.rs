//! Shows what a command is waiting for, always on stderr: a spinner on a terminal, otherwise a line whenever the text
//! changes.

use std::{
    io::IsTerminal as _,
    time::{Duration, Instant},
};

use indicatif::{ProgressBar, ProgressStyle};

/// The spinner's redraw interval: smooth enough, at negligible CPU cost.
const SPINNER_INTERVAL: Duration = Duration::from_millis(120);

/// The interval between progress lines when stderr is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(5);
/// No progress is shown for work that finishes within this time.
const QUIET: Duration = Duration::from_secs(1);

/// The progress display of one long-running operation.
pub struct Progress {
    bar: Option<ProgressBar>,
    last: String,
    /// Nothing is printed before this time.
    speaks_at: Instant,
}

impl Progress {
    /// Starts the display, and shows `text` immediately.
    pub fn start(text: &str) -> Self {
        let mut progress = Self {
            bar: None,
            last: String::new(),
            speaks_at: Instant::now(),
        };
        progress.step(text);
        progress
    }

    /// Starts a display that prints nothing in the first second, for work that usually finishes quickly.
    pub fn quietly() -> Self {
        Self {
            bar: None,
            last: String::new(),
            speaks_at: Instant::now() + QUIET,
        }
    }

    /// Awaits `work`, and shows `text` if it takes longer than `QUIET`.
    pub async fn during<T>(text: &str, work: impl Future<Output = T>) -> T {
        let mut work = Box::pin(work);
        if let Ok(outcome) = tokio::time::timeout(QUIET, &mut work).await {
            return outcome;
        }
        let _progress = Self::start(text);
        work.await
    }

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

    /// Updates the progress text at a limited rate, for a counter that changes often. A log gets few lines.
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

    /// Ends the display with a final message, which stays on the terminal.
    pub fn finish(self, text: &str) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
        crate::output::note(text);
    }

    /// Ends the display, and leaves the last text on the terminal. Without a terminal, it has been printed already.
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
