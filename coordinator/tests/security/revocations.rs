//! A revoked certificate is refused by every member, as a client and as a member.

use vt_proto::wire::{RevokeRequest, certificates_client::CertificatesClient};

use super::*;

fn id_of(files: &TlsFiles) -> String {
    files.load().unwrap().leaf.identity.id.to_string()
}

async fn revoke(operator: &Channel, id: &str, force: bool) -> Result<(), Status> {
    let request = RevokeRequest {
        id: id.to_owned(),
        force,
        ..RevokeRequest::default()
    };
    let mut client = CertificatesClient::new(operator.clone());
    client.revoke(request).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_certificate_is_refused_by_all_members() {
    let group = Group::start().await;
    let leader = group.leader().await;
    let (ann, agent) = (
        group.files(Role::Operator, "ann"),
        group.files(Role::Agent, "a"),
    );
    let operator = dial(leader, Some(&ann)).await.unwrap();
    let mut watches = Vec::new();
    for (member, _) in group.members.values() {
        let mut routing = RoutingClient::new(dial(*member, Some(&agent)).await.unwrap());
        let watch = eventually("the member serves routing", async || {
            routing
                .watch(wire::WatchRoutingRequest::default())
                .await
                .ok()
        });
        watches.push(watch.await.unwrap().into_inner());
    }

    let own = revoke(&operator, &id_of(&ann), true).await.unwrap_err();
    assert!(own.message().contains("that you are using"), "{own}");
    revoke(&operator, &id_of(&agent), false).await.unwrap();
    for (mut watch, (member, _)) in watches.into_iter().zip(group.members.values()) {
        let ended = async { while let Ok(Some(_)) = watch.message().await {} };
        timeout(DEADLINE, ended).await.unwrap();
        let refused = dial(*member, Some(&agent)).await.unwrap_err();
        assert!(refused.contains("is revoked"), "{refused}");
    }

    let followers = Vec::from_iter(group.members.iter().filter(|it| it.1.0 != leader));
    let certificate = |id: &u64| {
        let pem = std::fs::read(
            group
                .directory
                .path()
                .join(format!("tls{id}/certificate.pem")),
        );
        vt_tls::role::Leaf::read_pem(&pem.unwrap())
            .unwrap()
            .identity
            .id
    };
    let (cut_off, (_, handle)) = followers[0];
    let unforced = revoke(&operator, &certificate(cut_off), false)
        .await
        .unwrap_err();
    assert!(unforced.message().contains("--force"), "{unforced}");
    revoke(&operator, &certificate(cut_off), true)
        .await
        .unwrap();
    let second = revoke(&operator, &certificate(followers[1].0), true)
        .await
        .unwrap_err();
    assert!(second.message().contains("no majority"), "{second}");
    let has_leader = || handle.status().borrow().leader_id.is_some();
    eventually("the member is cut off", async || !has_leader())
        .await
        .unwrap();

    certify(&group.ca, *cut_off, &group.directory, &[&group.ca]);
    eventually("it is back with a new certificate", async || has_leader())
        .await
        .unwrap();
}
