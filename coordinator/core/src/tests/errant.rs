//! Tests of errant transactions on a replica that is not quarantined yet.

use super::{decisions::reveal, *};

/// An acker commits an errant transaction, and then the primary dies.
#[test]
fn a_failover_does_not_adopt_the_errant_transactions_of_a_semi_sync_replica() {
    for (of_other, of_errant) in [("A:1-10", "A:1-10"), ("A:1-10", "A:1-9")] {
        let mut stage = Stage::stable(1);
        let own = stage.report(2).server_uuid.clone().unwrap();
        stage.position(1, of_other, of_other);
        stage.position(2, of_errant, of_errant);
        write_itself(&mut stage, 2, &own);
        stage.everybody_reports();
        stage.exit(0);
        stage.reports(0);
        assert_eq!(stage.set(0).epoch, Epoch(2), "{of_errant}");
        stage.revoke(1);
        stage.revoke(2);
        stage.everybody_reports();
        let set = stage.set(0);
        assert_eq!(set.primary, Some(alias(1)), "{of_errant}");
        assert_eq!(set.start_gtid, gtids("A:1-10"), "{of_errant}");
    }
}

/// The only acker with the last write also has an errant transaction, so the former primary's data is preferred.
#[test]
fn a_failover_reads_the_old_primarys_gtids_if_only_an_errant_replica_has_the_last_write() {
    let mut stage = Stage::stable(1);
    let own = stage.report(2).server_uuid.clone().unwrap();
    stage.exit(0);
    stage.reports(0);
    stage.position(1, "A:1-9", "A:1-9");
    stage.position(2, "A:1-10", "A:1-10");
    write_itself(&mut stage, 2, &own);
    stage.revoke(1);
    stage.revoke(2);
    stage.report(0).promised = Epoch(2);
    stage.pass(6_000, &[]);
    let restart_after = Incarnation(1);
    assert_eq!(stage.goal(0), Goal::Reveal { restart_after });
    stage.report(0).incarnation = Incarnation(2);
    reveal(&mut stage, 0, "A:1-11");
    stage.reports(0);
    assert_eq!(stage.set(0).primary, Some(alias(0)));
    assert_eq!(stage.set(0).start_gtid, gtids("A:1-11"));
}

fn write_itself(stage: &mut Stage, index: u32, server_uuid: &str) {
    let errant: GtidSet = format!("{server_uuid}:1").parse().unwrap();
    let gtid = stage.report(index).gtid.as_mut().unwrap();
    gtid.executed = gtid.executed.union(&errant);
    gtid.received = gtid.received.union(&errant);
}

/// The ackers were given a new address for the primary, which makes them forget its server UUID.
#[test]
fn a_failover_keeps_transactions_from_a_primary_whose_address_changed() {
    let mut stage = Stage::stable(1);
    stage.exit(0);
    stage.reports(0);
    for index in [1, 2] {
        stage.position(index, "A:1-10", "A:1-10");
        stage.revoke(index);
        stage.reports(index);
    }
    let all = "A:1-10,B:1-4";
    stage.serve(1);
    stage.position(1, all, all);
    for index in [0, 2] {
        stage.come_back(index, 1, all);
    }
    stage.everybody_reports();
    stage.pass(1_000, &[]);
    assert_eq!(stage.set(0).ackers, [alias(0), alias(2)].into());
    for index in [0, 2] {
        let replication = stage.replication(index);
        replication.io = ThreadState::Connecting;
        replication.source_uuid = None;
    }
    stage.everybody_reports();
    stage.exit(1);
    // The primary's agent does not know its server UUID either.
    stage.report(1).server_uuid = None;
    stage.reports(1);
    for index in [0, 2] {
        stage.revoke(index);
        stage.reports(index);
    }
    assert_eq!(
        (stage.set(0).epoch, &stage.set(0).start_gtid),
        (Epoch(3), &gtids(all))
    );
}
