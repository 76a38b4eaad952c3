//! Finds stored programs that refer to a schema that a move will put on another server. MySQL tracks only views' uses.

use vt_proto::wire::WorkflowCheckResult as Checked;
use vt_sql::{IgnoreCase, LexOptions, TokenKind, cursor::Cursor, ddl::Words, string_value};

use super::job::Job;
use crate::error::Result;
use crate::frame::session::Session;

const PROGRAMS: &str = "SELECT LOWER(routine_type), routine_schema, routine_name, routine_definition, sql_mode FROM information_schema.routines \
    UNION ALL SELECT 'trigger', trigger_schema, trigger_name, action_statement, sql_mode FROM information_schema.triggers \
    UNION ALL SELECT 'event', event_schema, event_name, event_definition, sql_mode FROM information_schema.events";

/// The lower-case names of the objects in `schema` that a stored program refers to. String literals are searched too,
/// because the program may run them with PREPARE.
fn named_in(sql: &[u8], options: &LexOptions, schema: &str, is_string: bool) -> Vec<String> {
    let items = Vec::from_iter(Cursor::new(sql, 0, options));
    let words = Words { sql, items: &items };
    let is_schema = |at: &usize| {
        items[*at].kind.is_name() && words.name(*at).eq_ignore_ascii_case(schema.as_bytes())
    };
    let (qualifiers, others): (Vec<_>, Vec<_>) = (0..items.len())
        .filter(is_schema)
        .partition(|at| words.symbol(at + 1) == b'.');
    // Require a sign that the word is a schema. It could also be a table or alias before a column, or end a sentence.
    let is_sure = |at: &usize| {
        others.is_empty() && !is_string
            || words.is_any(at.saturating_sub(1), "FROM JOIN INTO UPDATE TABLE CALL")
            || words.symbol(at + 3) == b'('
    };
    let mut names = Vec::from_iter(
        qualifiers
            .into_iter()
            .filter(is_sure)
            .map(|at| words.lowercase(at + 2)),
    );
    for item in items
        .iter()
        .filter(|it| it.kind == TokenKind::Text && !is_string)
    {
        names.extend(named_in(
            &string_value(item.span.of(sql), options),
            options,
            schema,
            true,
        ));
    }
    names
}

/// With this word in a program, its author declares that the SQL which it builds names no other keyspace.
const OWN_KEYSPACE: &str = "vitrail_own_keyspace";

/// Whether a program prepares SQL that is not written in it.
fn may_name_any(sql: &[u8], options: &LexOptions) -> bool {
    let items = Vec::from_iter(Cursor::new(sql, 0, options));
    let words = Words { sql, items: &items };
    let is_built = |at: usize| {
        words.is(at, "PREPARE")
            && words.is(at + 2, "FROM")
            && items
                .get(at + 3)
                .is_some_and(|it| it.kind == TokenKind::UserVariable)
    };
    (0..items.len()).any(is_built) && !String::from_utf8_lossy(sql).contains(OWN_KEYSPACE)
}

/// Reports stored programs that refer across the move: they would fail after the switch, or use the copy before it.
pub async fn check_programs(session: &mut Session, job: &Job, checked: &mut Checked) -> Result<()> {
    let mut staying = session.user_schemas().await?;
    staying.retain(|it| !job.schemas.contains(it));
    let moves = |name: &String| {
        job.tables()
            .is_none_or(|all| all.iter().any(|it| it.to_lower_name() == *name))
    };
    for [kind, home, name, body, sql_mode] in session.texts(PROGRAMS).await? {
        let options = LexOptions::default().with_sql_mode(sql_mode.as_bytes());
        let is_used = |schema: &&String| {
            named_in(body.as_bytes(), &options, schema, false)
                .iter()
                .any(moves)
        };
        if staying.contains(&home) {
            // `tables move` renames the old tables within its switch.
            if job.tables().is_none() && may_name_any(body.as_bytes(), &options) {
                checked.problems.push(format!(
                    "{kind} {home}.{name} builds SQL that may name the moving tables, and would read their old copy: drop it, or if \
                     it never does that, put the comment /* {OWN_KEYSPACE} */ into its body"
                ));
            }
            checked.problems.extend(job.schemas.iter().find(is_used).map(|schema| format!(
                "{kind} {home}.{name} uses tables of {schema} that would change their server: drop it, or change it not to use them"
            )));
        } else if job.schemas.contains(&home) && job.tables().is_none() {
            checked.warnings.extend(staying.iter().find(is_used).map(|schema| format!(
                "{kind} {home}.{name} will fail, because it uses {schema}, which stays on this replica set"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sql_that_a_program_builds_may_name_any_keyspace() {
        for (body, expected) in [
            (
                "BEGIN SET @s = CONCAT('SELECT * FROM ', name); PREPARE s FROM @s; END",
                true,
            ),
            (
                "BEGIN /* vitrail_own_keyspace */ PREPARE s FROM @s; END",
                false,
            ),
            ("PREPARE s FROM 'DO 1'", false),
            ("SELECT prepare x FROM t", false),
        ] {
            assert_eq!(
                may_name_any(body.as_bytes(), &LexOptions::default()),
                expected,
                "{body}"
            );
        }
    }

    #[test]
    fn a_schema_is_distinguished_from_a_table_of_the_same_name() {
        for (body, expected) in [
            ("BEGIN DO 0; SELECT n FROM t, `Stock` . Item; END", "item"),
            ("SELECT stock.n FROM stock.stock", "stock"),
            ("SET stock = stock.total()", "total"),
            ("PREPARE s FROM 'DELETE FROM stock.item'", "item"),
            ("SELECT stock.n FROM stock", ""),
            ("SELECT 'Out of stock. Sorry' /* FROM stock.item */", ""),
        ] {
            let found = named_in(body.as_bytes(), &LexOptions::default(), "stock", false);
            assert_eq!(found.join(","), expected, "{body}");
        }
    }
}
