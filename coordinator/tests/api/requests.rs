//! Tests that the leader sends requests to a tablet in the form that its agent's release understands.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn agents_of_this_and_of_earlier_releases_answer_a_request() {
    let group = Group::start().await;
    let channel = group.channel(group.leader().await).await;
    for (alias, port, knows_requests) in [("zone1-100", 3306, true), ("zone1-101", 3307, false)] {
        let first = AgentMessage {
            report: Some(report(alias, port)),
            knows_requests,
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
            let mut reply = AgentMessage::default();
            let answer = |id| wire::AgentAnswer {
                id,
                content: alias.into(),
                ..Default::default()
            };
            match (message.request, message.legacy_request, knows_requests) {
                (Some(request), None, true) => reply.answer = Some(Box::new(answer(request.id))),
                (None, Some(request), false) => {
                    assert_eq!(request.directory, "3-uuid");
                    reply.legacy_answer = Some(answer(request.id).into());
                }
                other => panic!("{other:?}"),
            }
            agent.reports.send(reply).await.unwrap();
        };
        let (read, ()) = tokio::join!(asking, answering);
        assert_eq!(read.unwrap().into_inner().content, alias.as_bytes());
    }
}
