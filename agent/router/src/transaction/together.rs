//! Runs the steps of several connections, none of which may be dropped half done.

use std::pin::Pin;
use std::task::Poll;

/// Runs all futures to completion: one after the other if `in_turn`, or else concurrently.
pub async fn finish<F: Future<Output = ()>>(mut all: Vec<Pin<Box<F>>>, in_turn: bool) {
    std::future::poll_fn(|context| {
        let mut waits = false;
        all.retain_mut(|it| {
            waits = (waits && in_turn) || it.as_mut().poll(context).is_pending();
            waits
        });
        if all.is_empty() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
    .await;
}
