//! USE and SHOW DATABASES.

use vt_wire::result_set::Column;

use super::LocalReply;
use crate::admission::Admission;
use crate::backend::route::shards;
use crate::backend::{Worker, settle};
use crate::error::RouterError;
use crate::rights;
use crate::state::{Database, State, parse_database};
use vt_planner::vitess::Like;

/// Makes `name` the session's database, or fails if there is no such database.
pub fn select_database(worker: &Worker, state: &mut State, name: &[u8]) -> Result<(), RouterError> {
    let unknown = || RouterError::UnknownDatabase(String::from_utf8_lossy(name).into_owned());
    let whole = name.strip_suffix(b"@keyspace");
    let database = parse_database(whole.unwrap_or(name)).ok_or_else(unknown)?;
    Admission::new(worker, state).check_entry(&database)?;
    state.reads_keyspace_log |= whole.is_some();
    if let Database::Keyspace { name, .. } = &database
        && worker.topology.load().keyspace(name).is_none()
    {
        return Err(unknown());
    }
    if let Database::Shard {
        keyspace, range, ..
    } = &database
    {
        shards(&worker.topology.load(), keyspace, range)?;
    }
    if state.pins.diagnostics && !state.is_bound() {
        // As in MySQL, the previous statement's warnings and counts are no longer available.
        settle::release(worker, state);
    }
    state.pins.diagnostics = false;
    state.has_moved = !state.statements.is_empty();
    state.common.database = Some(database);
    let shown = String::from_utf8_lossy(name).into_owned();
    state.process.set_database(Some(shown));
    state.forget_places();
    Ok(())
}

/// SHOW DATABASES: the keyspaces, and the two schemas that a server lists to every account.
pub fn show_keyspaces(
    worker: &Worker,
    state: &State,
    text: &[u8],
) -> Result<LocalReply, RouterError> {
    let pattern = like_pattern(text).ok_or(RouterError::ShowFilter)?;
    let snapshot = worker.topology.load();
    let mut names: Vec<&str> = snapshot
        .keyspaces
        .iter()
        .map(|keyspace| keyspace.name.as_str())
        .filter(|name| {
            state
                .known_user()
                .is_some_and(|user| rights::may_enter(user, name))
        })
        .collect();
    names.extend(["information_schema", "performance_schema"]);
    names.sort_unstable();
    let rows = names
        .into_iter()
        .filter(|name| {
            pattern
                .as_deref()
                .is_none_or(|pattern| Like::new(pattern).matches(name.as_bytes()))
        })
        .map(|name| vec![Some(name.as_bytes().to_vec())])
        .collect();
    let title = match &pattern {
        Some(pattern) => format!("Database ({})", String::from_utf8_lossy(pattern)),
        None => "Database".to_owned(),
    };
    Ok(LocalReply::rows(vec![Column::text(title.as_bytes())], rows))
}

/// The pattern of `SHOW DATABASES [LIKE 'pattern']`; `Some(None)` without one, `None` for other forms.
fn like_pattern(text: &[u8]) -> Option<Option<Vec<u8>>> {
    let text = text
        .trim_ascii()
        .strip_suffix(b";")
        .unwrap_or(text)
        .trim_ascii();
    let mut words = text
        .splitn(4, u8::is_ascii_whitespace)
        .filter(|word| !word.is_empty());
    let is = |word: Option<&[u8]>, wanted: &[u8]| {
        word.is_some_and(|word| word.eq_ignore_ascii_case(wanted))
    };
    if !is(words.next(), b"show") {
        return None;
    }
    let noun = words.next();
    let nouns: [&[u8]; 4] = [b"databases", b"schemas", b"keyspaces", b"vitess_keyspaces"];
    if !nouns.iter().any(|it| is(noun, it)) {
        return None;
    }
    let Some(like) = words.next() else {
        return Some(None);
    };
    let quoted = words.next()?.trim_ascii();
    let inner = |quote: u8| quoted.strip_prefix(&[quote])?.strip_suffix(&[quote]);
    let pattern = inner(b'\'').or_else(|| inner(b'"'))?;
    like.eq_ignore_ascii_case(b"like")
        .then(|| Some(pattern.to_ascii_lowercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_like_pattern_of_show_databases_is_extracted() {
        let cases: [(&str, Option<Option<&str>>); 7] = [
            ("SHOW DATABASES", Some(None)),
            ("show schemas;", Some(None)),
            ("SHOW DATABASES LIKE 'shop'", Some(Some("shop"))),
            ("SHOW DATABASES like \"S%\" ", Some(Some("s%"))),
            ("SHOW DATABASES WHERE 1", None),
            ("SHOW DATABASES LIKE shop", None),
            ("SHOW TABLES", None),
        ];
        for (text, expected) in cases {
            let expected = expected.map(|pattern| pattern.map(|text| text.as_bytes().to_vec()));
            assert_eq!(like_pattern(text.as_bytes()), expected, "{text}");
        }
    }
}
