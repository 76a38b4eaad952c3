//! A log of the injected faults and of the problems found during the run. Each entry is also printed at once.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Instant,
};

/// The log of faults and problems, with times since the start of the run.
#[derive(Debug)]
pub struct Diary {
    began: Instant,
    pages: Mutex<Pages>,
}

#[derive(Debug, Default)]
struct Pages {
    entries: Vec<String>,
    findings: Vec<String>,
}

impl Diary {
    pub fn begin(began: Instant) -> Self {
        Self {
            began,
            pages: Mutex::default(),
        }
    }

    fn pages(&self) -> MutexGuard<'_, Pages> {
        self.pages.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Logs an event.
    pub fn note(&self, what: &str) {
        let line = format!("{:>7} ms  {what}", self.began.elapsed().as_millis());
        println!("{line}");
        self.pages().entries.push(line);
    }

    /// Logs a problem and records it as a finding.
    pub fn find(&self, what: String) {
        self.note(&format!("FOUND {what}"));
        self.pages().findings.push(what);
    }

    pub fn entries(&self) -> Vec<String> {
        self.pages().entries.clone()
    }

    pub fn findings(&self) -> Vec<String> {
        self.pages().findings.clone()
    }
}
