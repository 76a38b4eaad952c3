//! The error of a failed command: a message and a next step for the operator, and an exit code for scripts.

use std::fmt;

/// The kind of a failure. It determines the exit code, which `vtctl --help` documents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Failed,
    Usage,
    NotFound,
    Refused,
    Unreachable,
}

impl Kind {
    pub fn exit_code(self) -> u8 {
        match self {
            Kind::Failed => 1,
            Kind::Usage => 2,
            Kind::NotFound => 3,
            Kind::Refused => 4,
            Kind::Unreachable => 5,
        }
    }
}

/// The error of a failed command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub kind: Kind,
    pub message: String,
    /// The next step to suggest to the operator; may be empty.
    pub next: String,
}

impl Failure {
    /// A failure without a next step.
    pub fn new(kind: Kind, message: impl fmt::Display) -> Self {
        Self {
            kind,
            message: message.to_string(),
            next: String::new(),
        }
    }

    /// Sets the next step to suggest to the operator.
    #[must_use]
    pub fn next(mut self, next: impl fmt::Display) -> Self {
        self.next = next.to_string();
        self
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

/// The exit code of the `Failure` in the error's chain, or that of `Kind::Failed` if there is none.
pub fn exit_code(error: &anyhow::Error) -> u8 {
    find(error).map_or(Kind::Failed, |f| f.kind).exit_code()
}

/// Formats an error for the terminal: its chain of causes on one line, then the next step.
pub fn describe(error: &anyhow::Error) -> String {
    let next = find(error).map_or("", |failure| failure.next.as_str());
    let separator = if next.is_empty() { "" } else { "\n  next: " };
    format!("error: {error:#}{separator}{next}")
}

fn find(error: &anyhow::Error) -> Option<&Failure> {
    error.chain().find_map(|cause| cause.downcast_ref())
}

#[cfg(test)]
mod tests {
    use anyhow::Context as _;

    use super::*;

    #[test]
    fn a_wrapped_failure_determines_the_exit_code_and_next_step() {
        let failure = Failure::new(Kind::NotFound, "no keyspace a").next("vtctl keyspace list");
        let wrapped = Err::<(), _>(failure).context("applying").unwrap_err();
        assert_eq!(exit_code(&wrapped), 3);
        assert_eq!(
            describe(&wrapped),
            "error: applying: no keyspace a\n  next: vtctl keyspace list"
        );
        let other = anyhow::anyhow!("disk full");
        assert_eq!(
            (exit_code(&other), describe(&other)),
            (1, "error: disk full".to_owned())
        );
    }

    #[test]
    fn exit_codes_are_as_documented() {
        let kinds = [
            Kind::Failed,
            Kind::Usage,
            Kind::NotFound,
            Kind::Refused,
            Kind::Unreachable,
        ];
        assert_eq!(kinds.map(Kind::exit_code), [1, 2, 3, 4, 5]);
    }
}
