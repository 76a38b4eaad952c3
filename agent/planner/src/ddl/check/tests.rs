//! Which DDL and which vschema entries the checks accept.

use super::*;
use vt_vschema::Keyspace;

const VSCHEMA: &str = r#"{"sharded": true,
    "vindexes": {"hash": {"type": "hash"}, "xxhash": {"type": "xxhash"},
        "by_mail": {"type": "lookup_unique", "owner": "member", "params": {"table": "m", "from": "mail", "to": "place"}}},
    "tables": {
        "member": {"column_vindexes": [{"column": "id", "name": "hash"}, {"column": "mail", "name": "by_mail"}]},
        "plain": {"column_vindexes": [{"column": "id", "name": "hash"}]},
        "other": {"column_vindexes": [{"column": "id", "name": "xxhash"}]},
        "land": {"type": "reference"}}}"#;

fn vschema() -> CompiledKeyspace {
    Keyspace::parse(VSCHEMA)
        .unwrap()
        .document
        .compile()
        .unwrap()
}

fn facts(name: &[u8], is_filled: bool) -> TableFacts {
    TableFacts {
        name: name.to_vec(),
        columns: vec![
            Column::of_type("Id", "int", "int"),
            Column::described("mail", "varchar", "varchar(40)", "utf8mb4_bin", ""),
            Column::described("serial", "int", "int", "", "auto_increment"),
        ],
        collation: "utf8mb4_0900_ai_ci".to_owned(),
        filled_shards: Vec::from_iter(is_filled.then_some(3)),
        ..TableFacts::default()
    }
}

fn is_accepted(sql: &str, is_filled: bool) -> bool {
    let changes = Changes::read(sql.as_bytes(), &LexOptions::default());
    let mut facts = facts(&changes.tables[0], is_filled);
    if changes.verb == Verb::CreateTable {
        facts.columns.clear();
    }
    check_statement(&changes, &vschema(), &facts).is_ok()
}

#[test]
fn ddl_that_leaves_vindex_columns_intact_is_accepted() {
    for sql in [
        "ALTER TABLE member MODIFY id BIGINT NOT NULL AUTO_INCREMENT",
        "ALTER TABLE member CHANGE COLUMN mail Mail VARCHAR(99) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin",
        "ALTER TABLE member DROP serial, DROP INDEX id, ADD KEY mail (mail), ADD note TEXT AFTER id",
        "ALTER TABLE plain CONVERT TO CHARACTER SET latin1",
        "ALTER TABLE plain ADD FOREIGN KEY (id) REFERENCES member (id) ON DELETE CASCADE ON UPDATE CASCADE",
        "ALTER TABLE member ADD FOREIGN KEY (id) REFERENCES plain (id) ON DELETE CASCADE",
        "ALTER TABLE plain ADD FOREIGN KEY (id) REFERENCES land (id) ON UPDATE CASCADE",
        "ALTER TABLE plain ADD UNIQUE (mail(9), id), ADD UNIQUE (mail)",
        "ALTER TABLE unlisted DROP id",
        "CREATE TABLE plain (a INT, `ID` INT, PRIMARY KEY (id))",
        "CREATE TABLE plain LIKE other",
        "CREATE TRIGGER g BEFORE INSERT ON plain FOR EACH ROW SET NEW.mail = NEW.id",
    ] {
        assert!(is_accepted(sql, true), "{sql}");
    }
}

#[test]
fn a_vindex_columns_type_may_change_only_while_the_table_is_empty() {
    for sql in [
        "ALTER TABLE member MODIFY id VARCHAR(5)",
        "ALTER TABLE member MODIFY id INT UNSIGNED",
        "ALTER TABLE member MODIFY mail VARCHAR(99)",
        "ALTER TABLE member MODIFY mail VARCHAR(9) COLLATE utf8mb4_bin",
        "ALTER TABLE member CONVERT TO CHARACTER SET utf8mb4",
    ] {
        assert!(!is_accepted(sql, true) && is_accepted(sql, false), "{sql}");
    }
}

#[test]
fn ddl_that_would_make_future_rows_unfindable_is_refused_even_for_empty_tables() {
    for sql in [
        "CREATE TABLE plain (meta_id INT, KEY id (meta_id))",
        "CREATE TABLE plain (id DECIMAL(6, 2))",
        "ALTER TABLE plain MODIFY id ENUM('a')",
        "ALTER TABLE plain RENAME COLUMN id TO key_id",
        "ALTER TABLE plain CHANGE id key_id INT",
        "ALTER TABLE member DROP COLUMN mail",
        "ALTER TABLE member MODIFY mail TIMESTAMP ON UPDATE CURRENT_TIMESTAMP",
        "ALTER TABLE plain ADD FOREIGN KEY (id) REFERENCES land (id) ON DELETE SET NULL",
        "ALTER TABLE plain ADD UNIQUE (mail(9))",
        "ALTER TABLE member TRUNCATE PARTITION p",
        "ALTER TABLE plain EXCHANGE PARTITION p WITH TABLE other",
        "CREATE TRIGGER g BEFORE UPDATE ON member FOR EACH ROW BEGIN DO 1; SET NEW.mail = TRIM(NEW.mail); END",
        "CREATE TRIGGER g BEFORE INSERT ON plain FOR EACH ROW SET NEW.serial = 7",
        "CREATE TRIGGER g BEFORE INSERT ON land FOR EACH ROW SET NEW.mail = UUID()",
    ] {
        assert!(!is_accepted(sql, false), "{sql}");
    }
}

#[test]
fn a_lookup_takes_a_column_of_any_type_but_a_function_does_not() {
    let vschema = vschema();
    let accepts = |place: usize| {
        let mut facts = facts(b"member", false);
        facts.columns[place] = Column::of_type(&facts.columns[place].name, "year", "year");
        check_entry(&facts, None, vschema.table(b"member").unwrap()).is_ok()
    };
    assert_eq!([accepts(0), accepts(1)], [false, true]);
}

#[test]
fn existing_rows_are_checked_only_for_what_a_vschema_entry_adds() {
    let vschema = vschema();
    let [member, plain, land] =
        [&b"member"[..], b"plain", b"land"].map(|it| vschema.table(it).unwrap());
    let (filled, empty) = (facts(b"t", true), facts(b"t", false));
    assert_eq!(
        check_entry(&filled, None, plain),
        Ok(vec![Proof::Placed(&plain.vindexes[0])])
    );
    assert_eq!(
        check_entry(&filled, Some(plain), member),
        Ok(vec![Proof::LookedUp(&member.vindexes[1])])
    );
    assert_eq!(
        check_entry(&filled, Some(plain), land),
        Ok(vec![Proof::Copied])
    );
    assert_eq!(check_entry(&filled, Some(member), plain), Ok(Vec::new()));
    assert_eq!(check_entry(&empty, None, member), Ok(Vec::new()));
    let triggers = vec![b"SET NEW.id = 1".to_vec()];
    assert!(
        check_entry(
            &TableFacts {
                triggers,
                ..empty.clone()
            },
            None,
            plain
        )
        .is_err()
    );
    let columns = empty.columns[1..].to_vec();
    assert!(check_entry(&TableFacts { columns, ..empty }, None, plain).is_err());
}
