//! Tests of the agent's start.

use super::*;

#[tokio::test]
async fn a_taken_port_is_refused_and_one_that_becomes_free_is_not() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = listener.local_addr().unwrap();
    let error = refuse_taken(taken).await.unwrap_err().to_string();
    assert!(error.contains("[router] listen"), "{error}");
    let closing = tokio::spawn(async move {
        sleep(PORT_CLOSE_TIME_MAX / 4).await;
        drop(listener);
    });
    refuse_taken(taken).await.unwrap();
    closing.await.unwrap();
}
