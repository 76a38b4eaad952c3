//! Waits for a condition. No test should have a deadline of its own, or sleep and then hope.

use std::{
    fmt::Display,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};

/// The timeout of a wait: longer than any step takes, even on a slow machine.
pub const PATIENCE: Duration = Duration::from_secs(120);
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// What a check returns: a `bool`, an `Option` with the value that was awaited, or a `Result` of either.
pub trait Condition {
    type Value;

    /// The awaited value, or `None` if the condition does not hold yet.
    fn value(self) -> anyhow::Result<Option<Self::Value>>;
}

impl Condition for bool {
    type Value = ();

    fn value(self) -> anyhow::Result<Option<()>> {
        Ok(self.then_some(()))
    }
}

impl<T> Condition for Option<T> {
    type Value = T;

    fn value(self) -> anyhow::Result<Option<T>> {
        Ok(self)
    }
}

impl<C: Condition> Condition for anyhow::Result<C> {
    type Value = C::Value;

    fn value(self) -> anyhow::Result<Option<C::Value>> {
        self?.value()
    }
}

/// Repeats `check` until it holds. An error of the check ends the wait at once.
pub async fn eventually<C: Condition>(
    what: &str,
    check: impl AsyncFnMut() -> C,
) -> anyhow::Result<C::Value> {
    within(PATIENCE, what, check).await
}

/// Repeats `attempt` until it succeeds, and reports its last error if it never does.
pub async fn eventually_ok<T, E: Display>(
    what: &str,
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> anyhow::Result<T> {
    let mut last = String::new();
    let waited = eventually(what, async || {
        let result = attempt().await;
        result.map_err(|error| last = format!("{error:#}")).ok()
    });
    waited.await.with_context(|| format!("last error: {last}"))
}

async fn within<C: Condition>(
    limit: Duration,
    what: &str,
    mut check: impl AsyncFnMut() -> C,
) -> anyhow::Result<C::Value> {
    let began = Instant::now();
    loop {
        let checked = check().await.value();
        if let Some(value) = checked.with_context(|| format!("while waiting for: {what}"))? {
            return Ok(value);
        }
        ensure!(began.elapsed() < limit, "timed out waiting for: {what}");
        // Many checks start a program, so back off to leave CPU time for the operation being awaited.
        tokio::time::sleep((began.elapsed() / 10).clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    #[tokio::test]
    async fn a_condition_is_polled_until_it_is_true() {
        let mut answers = [Ok(false), Ok(false), Ok(true)].into_iter();
        let check = async || -> anyhow::Result<bool> { answers.next().unwrap() };
        eventually("the third answer", check).await.unwrap();
        assert_eq!(answers.len(), 0);
    }

    #[tokio::test]
    async fn an_error_of_the_check_ends_the_wait() {
        let check = async || -> anyhow::Result<bool> { Err(anyhow!("it has stopped")) };
        let error = eventually("a workflow", check).await.unwrap_err();
        assert_eq!(
            format!("{error:#}"),
            "while waiting for: a workflow: it has stopped"
        );
    }

    #[tokio::test]
    async fn a_timeout_names_what_was_awaited() {
        let waited = within(Duration::ZERO, "a primary", async || false).await;
        assert_eq!(
            waited.unwrap_err().to_string(),
            "timed out waiting for: a primary"
        );
    }

    #[tokio::test]
    async fn an_attempt_is_repeated_until_it_succeeds() {
        let mut answers = [Err("refused"), Ok(7)].into_iter();
        let value = eventually_ok("a login", async || answers.next().unwrap()).await;
        assert_eq!(value.unwrap(), 7);
    }
}
