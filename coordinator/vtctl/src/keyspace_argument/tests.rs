//! Tests of each way to give a keyspace, and that no command lacks `--keyspace`.

use clap::{ArgMatches, FromArgMatches as _};

use super::*;

const TWO: &str = "two different keyspaces were given: 'shop' and --keyspace 'other'";

/// The arguments of the innermost subcommand.
fn parse(line: &str) -> Result<ArgMatches, clap::Error> {
    let words = std::iter::once("vtctl").chain(line.split_whitespace());
    let mut matches = crate::command().try_get_matches_from(words)?;
    while let Some((_, inner)) = matches.remove_subcommand() {
        matches = inner;
    }
    Ok(matches)
}

fn all<T: Clone + Send + Sync + 'static>(matches: &ArgMatches, id: &str) -> Vec<T> {
    matches
        .get_many(id)
        .into_iter()
        .flatten()
        .cloned()
        .collect()
}

fn usage<T>(result: Result<T, Failure>) -> Result<T, String> {
    result.map_err(|failure| {
        assert_eq!(failure.kind, Kind::Usage);
        failure.message
    })
}

#[test]
fn every_command_with_a_positional_keyspace_also_has_a_keyspace_flag() {
    let mut tree = crate::command();
    tree.build();
    let (mut waiting, mut found) = (vec![(String::new(), &tree)], Vec::new());
    while let Some((words, command)) = waiting.pop() {
        let has_positional = command.get_positionals().any(|it| {
            let mut names = it.get_value_names().into_iter().flatten();
            names.any(|name| name.contains("KEYSPACE"))
        });
        let has_flag = command
            .get_arguments()
            .any(|it| it.get_long() == Some("keyspace"));
        assert!(has_flag || !has_positional, "vtctl{words} lacks --keyspace");
        found.extend(has_flag.then(|| words.trim().to_owned()));
        let inner = command.get_subcommands();
        waiting.extend(inner.map(|it| (format!("{words} {}", it.get_name()), it)));
    }
    for command in [
        "backup export",
        "backup schedule",
        "keyspace create",
        "keyspace delete",
        "keyspace import",
        "local write",
        "restore keyspace",
        "restore table",
        "schema apply",
        "sql",
        "user grant",
        "user revoke",
        "vschema apply",
        "vschema show",
    ] {
        assert!(found.iter().any(|it| it == command), "{command}");
    }
}

#[test]
fn a_keyspace_can_be_given_as_a_positional_argument_as_a_flag_or_as_both() -> anyhow::Result<()> {
    for command in [
        "keyspace create",
        "keyspace delete --force",
        "restore keyspace --as side",
        "user grant app read",
        "user revoke app read",
        "vschema show",
    ] {
        for (form, expected) in [
            ("shop", Ok("shop")),
            ("--keyspace shop", Ok("shop")),
            ("shop --keyspace shop", Ok("shop")),
            ("shop --keyspace other", Err(TWO)),
        ] {
            let line = format!("{command} {form}");
            let name = usage(KeyspaceArgument::from_arg_matches(&parse(&line)?)?.name());
            assert_eq!(name.as_deref().map_err(String::as_str), expected, "{line}");
        }
        assert!(parse(command).is_err(), "{command}");
    }
    Ok(())
}

#[test]
fn export_takes_a_keyspace_and_a_file() -> anyhow::Result<()> {
    for (form, refusal) in [
        ("shop a.sql", None),
        ("shop --router db1:15306 a.sql", None),
        ("--keyspace shop a.sql", None),
        ("a.sql --keyspace shop", None),
        ("shop a.sql --keyspace shop", None),
        ("shop a.sql --keyspace other", Some(TWO)),
        ("shop", Some("the keyspace or the file is missing")),
    ] {
        let mut it = parse(&format!("backup export {form}"))?;
        let first = it.remove_one("first").unwrap_or_default();
        let split = with_file(first, it.remove_one("file"), it.remove_one("keyspace"));
        let expected = refusal.map_or(Ok(("shop".into(), "a.sql".into())), |it| Err(it.into()));
        assert_eq!(usage(split), expected, "{form}");
    }
    Ok(())
}

#[test]
fn import_takes_a_keyspace_and_files() -> anyhow::Result<()> {
    for (form, expected) in [
        ("shop a.sql b.sql", Ok("a.sql b.sql")),
        ("shop --dry-run -", Ok("-")),
        ("--keyspace shop -", Ok("-")),
        ("--keyspace shop - b.sql", Ok("- b.sql")),
        ("--keyspace shop dump", Ok("dump")),
        ("--keyspace shop a.sql b.sql", Ok("a.sql b.sql")),
        // `src` is a valid keyspace name, but is also a directory of this crate.
        ("--keyspace shop src b.sql", Ok("src b.sql")),
        ("shop a.sql --keyspace shop", Ok("a.sql")),
        ("shop a.sql --keyspace other", Err(TWO)),
        ("shop", Err("the keyspace or the file is missing")),
    ] {
        let mut it = parse(&format!("keyspace import {form}"))?;
        let first = it.remove_one("first").unwrap_or_default();
        let split = with_input_files(first, all(&it, "files"), it.remove_one("keyspace"));
        let expected = expected.map(|it| ("shop".into(), it.split(' ').map(Into::into).collect()));
        assert_eq!(usage(split), expected.map_err(String::from), "{form}");
    }
    Ok(())
}

#[test]
fn table_names_are_qualified_or_use_the_keyspace_flag() -> anyhow::Result<()> {
    let mixed = "two different keyspaces were given: 'shop' and 'other'";
    for (form, refusal) in [
        ("shop.a shop.b", None),
        ("--keyspace shop a b", None),
        ("--keyspace shop a shop.b", None),
        ("--keyspace other a shop.b", Some(TWO)),
        ("shop.a other.b", Some(mixed)),
        ("shop.a b", Some("'b' is not of the form KEYSPACE.TABLE")),
        ("shop.", Some("'shop.' is not of the form KEYSPACE.TABLE")),
    ] {
        let mut it = parse(&format!("restore table --as side {form}"))?;
        let split = with_tables(&all(&it, "tables"), it.remove_one("keyspace"));
        let tables = vec!["a".into(), "b".into()];
        let expected = refusal.map_or(Ok(("shop".into(), tables)), |it| Err(it.into()));
        assert_eq!(usage(split), expected, "{form}");
    }
    Ok(())
}
