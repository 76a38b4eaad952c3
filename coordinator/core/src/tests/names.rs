//! Tests that system schemas, and names that an older program cannot read, are refused as keyspace names.

use vt_proto::topology::{Coordinator, Standing};

use super::*;
use crate::log::command::RecordValue;

fn create(stage: &mut Stage, name: &str, understood: u32) -> Result<Revision, String> {
    let (state, health) = (stage.core.state(), stage.core.health());
    let command = intent::create_keyspace(state, &name.parse().unwrap(), None, name, stage.now)
        .and_then(|it| intent::within_format(state, health, |_| Some(understood), it));
    command
        .and_then(|it| stage.submit(it))
        .map_err(|why| why.to_string())
}

#[test]
fn an_extended_keyspace_name_needs_all_programs_upgraded_and_raises_the_log_format() {
    let (old, new) = (format::UNASKED, format::WIDE_NAMES);
    let mut stage = Stage::stable_in(old);
    let member = Coordinator {
        id: 1,
        address: "c:1".to_owned(),
        directory_id: "d".to_owned(),
        standing: Standing::Voter,
        formats: old,
    };
    stage
        .core
        .state
        .put(Revision(1), RecordValue::Coordinator(member));
    create(&mut stage, "shop", new).unwrap();
    for (name, words) in [
        ("Shop", "shop exists"),
        ("sys", "is a system schema"),
        ("my-shop", "agent of zone1-100"),
    ] {
        assert!(
            create(&mut stage, name, new).unwrap_err().contains(words),
            "{name}"
        );
    }
    (0..3).for_each(|index| stage.report(index).mysql_version = Some(80_402));
    stage.everybody_reports();
    assert!(
        create(&mut stage, "my-shop", old)
            .unwrap_err()
            .contains("coordinator 1")
    );
    assert_eq!(stage.core.state().format, old);
    create(&mut stage, "my-shop", new).unwrap();
    assert_eq!(stage.core.state().format, new);
}
