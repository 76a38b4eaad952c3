//! The channel that carries messages to one caller's stream.

use std::{convert::Infallible, pin::Pin, time::Duration};

use tokio::{sync::mpsc, time::timeout};
use tokio_stream::{Stream, StreamExt, wrappers::ReceiverStream};
use tokio_util::sync::CancellationToken;
use tonic::{Response, Status};

use super::error;

/// The capacity of a caller's channel. One is enough: a message is only built after the previous one has been sent.
pub const OUTGOING_MAX: usize = 1;
/// How long an agent may take to accept a message.
pub const TAKE_TIME_MAX: Duration = Duration::from_secs(5);

/// A queued message. Boxed, as a channel allocates 32 slots at once, and thousands of agents and routers have one each.
pub type Item<T> = Box<Result<T, Status>>;
pub type Outgoing<T> = mpsc::Sender<Item<T>>;
pub type Messages<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Creates the channel, and the response stream that reads from it.
pub fn outgoing<T>() -> (Outgoing<T>, impl Stream<Item = Result<T, Status>>) {
    let (sender, receiver) = mpsc::channel::<Item<T>>(OUTGOING_MAX);
    (sender, ReceiverStream::new(receiver).map(|item| *item))
}

/// Serves an agent's stream in a task of its own, and sends the reason for its end as the last message.
pub fn spawn_stream<
    T: Send + 'static,
    F: Future<Output = Result<Infallible, Status>> + Send + 'static,
>(
    stop: CancellationToken,
    serve: impl FnOnce(Outgoing<T>) -> F,
) -> Response<Messages<T>> {
    let (outgoing, messages) = outgoing();
    let serving = Box::pin(serve(outgoing.clone()));
    tokio::spawn(async move {
        let end = tokio::select! {
            Err(end) = serving => end,
            () = stop.cancelled() => error::stopping(),
            () = outgoing.closed() => return,
        };
        // Sending the error may fail if the agent has disconnected, which is harmless.
        drop(timeout(TAKE_TIME_MAX, outgoing.send(Box::new(Err(end)))).await);
    });
    Response::new(Box::pin(messages))
}
