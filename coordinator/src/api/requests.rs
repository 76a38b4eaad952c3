//! The channel for requests to one agent: callers queue a request, and the task of the agent's stream sends it and
//! returns the answer. `streams` has one for each tablet, and `routers` one for each agent.

use tokio::sync::{mpsc, oneshot};
use vt_proto::{
    requests::WaitingCallers,
    wire::{AgentAnswer, AgentRequest},
};

type Caller = oneshot::Sender<AgentAnswer>;
/// A request and its caller. Boxed, as a channel allocates many slots at once, and thousands of agents have one each.
type Call = Box<(AgentRequest, Caller)>;

/// Creates the channel. At most `capacity` requests are queued, and as many wait for their answers.
pub fn channel(capacity: usize) -> (RequestSender, Requests) {
    let (sender, queued) = mpsc::channel(capacity);
    let waiting = WaitingCallers::new(capacity, Caller::is_closed);
    (RequestSender(sender), Requests { queued, waiting })
}

pub struct RequestSender(mpsc::Sender<Call>);

impl RequestSender {
    /// Queues a request; None if the queue is full. The receiver fails when the stream ends, but has no timeout.
    pub fn send(&self, request: AgentRequest) -> Option<oneshot::Receiver<AgentAnswer>> {
        let (caller, answer) = oneshot::channel();
        self.0.try_send(Box::new((request, caller))).ok()?;
        Some(answer)
    }
}

/// The receiving end of the request channel, used by the task that serves the agent's stream.
pub struct Requests {
    queued: mpsc::Receiver<Call>,
    waiting: WaitingCallers<Caller>,
}

impl Requests {
    /// The next request to send, with its id. Cancelling this loses nothing.
    pub async fn next(&mut self) -> Option<AgentRequest> {
        let (request, caller) = *self.queued.recv().await?;
        let id = self.waiting.add(caller);
        Some(AgentRequest { id, ..request })
    }

    pub fn answered(&mut self, answer: AgentAnswer) {
        if let Some(caller) = self.waiting.take(answer.id) {
            // The caller may have timed out.
            drop(caller.send(answer));
        }
    }
}
