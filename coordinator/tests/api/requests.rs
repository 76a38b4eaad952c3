//! Tests that the leader sends requests to a tablet and returns its answer.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_answers_a_request() {
    let group = Group::start().await;
    let channel = group.channel(group.leader().await).await;
    let alias = "zone1-100";
    let first = AgentMessage {
        report: Some(report(alias, 3306)),
        ..Default::default()
    };
    let mut agent = attach_with(channel.clone(), first).await.unwrap();
    let mut next = async || {
        let message = timeout(DEADLINE, agent.desired.message()).await;
        message.unwrap().unwrap().unwrap()
    };
    assert!(next().await.desired.is_some());
    let mut admin = group.admin().await;
    let asking = admin.read_lost(wire::ReadLostRequest {
        tablet: alias.to_owned(),
        directory: "3-uuid".to_owned(),
        offset: 0,
    });
    let answering = async {
        let mut message = next().await;
        while message.desired.is_some() {
            message = next().await;
        }
        let answer = wire::AgentAnswer {
            id: message.request.unwrap().id,
            content: alias.into(),
            ..Default::default()
        };
        let reply = AgentMessage {
            answer: Some(Box::new(answer)),
            ..Default::default()
        };
        agent.reports.send(reply).await.unwrap();
    };
    let (read, ()) = tokio::join!(asking, answering);
    assert_eq!(read.unwrap().into_inner().content, alias.as_bytes());
}
