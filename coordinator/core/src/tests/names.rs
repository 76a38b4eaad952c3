//! Tests which names a new keyspace may have.

use super::*;

#[test]
fn a_keyspace_cannot_have_the_name_of_another_in_any_case_or_of_a_system_schema() {
    let mut stage = Stage::stable(1);
    let mut create = |name: &str| {
        let state = stage.core.state();
        let command = intent::create_keyspace(state, &name.parse().unwrap(), None, name, stage.now);
        command.and_then(|it| stage.submit(it))
    };
    create("shop").unwrap();
    create("My-Shop").unwrap();
    for (name, words) in [("Shop", "shop exists"), ("sys", "is a system schema")] {
        let refusal = create(name).unwrap_err().to_string();
        assert!(refusal.contains(words), "{refusal}");
    }
}
