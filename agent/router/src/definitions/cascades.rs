//! Refuses a DELETE from several tables of which one cascades to another.
//!
//! MySQL logs the child's rows as well as the parent's. A replica runs the cascade itself, misses the child's rows, and
//! stops with error 1032, as does a restore (MySQL bug 102586). Whether that happens depends on the optimizer's join order.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use vt_planner::ddl::{Changes, Program};
use vt_planner::sharding::ForeignKey;
use vt_planner::vitess::Target;
use vt_proto::workflow::HIDDEN_PREFIX;
use vt_sql::cursor::Cursor;
use vt_sql::ddl::{DdlStatement, NameCase, decode};
use vt_sql::keyword::Keyword;
use vt_sql::syntax::names::{Names, Source};
use vt_sql::syntax::{Modes, Problem, parse};
use vt_sql::{LexOptions, TokenKind};
use vt_wire::error_code::{NOT_SUPPORTED_YET, sql_state};

use super::Inspector;
use crate::backend::Failure;
use crate::error::{RouterError, WorkflowError};

/// How long the check waits for a workflow's switch, during which foreign keys refer to hidden names.
const SWITCH_TIME_MAX: Duration = Duration::from_secs(10);
const SWITCH_POLL: Duration = Duration::from_millis(50);

/// A table's keyspace or schema, and its name.
pub type QualifiedName = (String, String);

/// Whether `sql` is a DELETE with a comma before its WHERE. For other statements it reads only the first word.
pub fn may_delete_from_several(sql: &[u8], options: &LexOptions) -> bool {
    let is = |token: &[u8], word: &str| token.eq_ignore_ascii_case(word.as_bytes());
    let mut tokens = Cursor::new(sql, 0, options).map(|it| it.span.of(sql));
    let is_delete = match tokens.next() {
        Some(first) if is(first, "WITH") => tokens.any(|it| is(it, "DELETE")),
        first => first.is_some_and(|it| is(it, "DELETE")),
    };
    is_delete
        && tokens
            .take_while(|it| !is(it, "WHERE"))
            .any(|it| is(it, ","))
}

/// The keyspace and name of each table that a statement changes. Empty if it has a syntax error.
pub fn changed_tables(
    sql: &[u8],
    (own, charset): (&str, &str),
    (options, modes): (&LexOptions, Modes),
) -> Vec<QualifiedName> {
    // Copy only the tokens, which leaves out the markers of version comments.
    let (mut text, mut end, mut depth) = (Vec::new(), 0, 0);
    for item in Cursor::new(sql, 0, options) {
        match item.span.of(sql) {
            b"(" => depth += 1,
            b")" => depth -= 1,
            b";" => break,
            // The condition may be too large or too deeply nested for the parser.
            _ if depth == 0 && item.keyword == Keyword::Where => break,
            _ => {}
        }
        text.extend((item.span.start > end).then_some(b' '));
        text.extend(item.span.of(sql));
        end = item.span.end;
    }
    let tree = match parse(&text, options, modes) {
        Ok(tree) => tree,
        Err(error) if matches!(error.problem, Problem::Expected(_)) => return Vec::new(),
        // The statement exceeds a limit of the parser, so any of its names may be such a table.
        Err(_) => {
            let names = Cursor::new(&text, 0, options)
                .filter(|it| matches!(it.kind, TokenKind::Word | TokenKind::QuotedName))
                .map(|it| decode(&it.span.name_of(&text), charset).into_owned());
            let tables = BTreeSet::from_iter(names.map(|it| (own.to_owned(), it)));
            return Vec::from_iter(tables);
        }
    };
    let (names, mut found) = (Names::of(&tree, &text, &()), Vec::new());
    for table in names.tables.iter().filter(|it| it.changes) {
        if let Source::Stored { schema, name } = table.source {
            let keyspace = match schema.map(|it| it.name_of(&text)) {
                None => own.to_owned(),
                Some(it) => Target::of_shards(&it)
                    .map_or_else(|| decode(&it, charset).into_owned(), |it| it.keyspace),
            };
            found.push((keyspace, decode(&name.name_of(&text), charset).into_owned()));
        }
    }
    found
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Rule {
    Cascade,
    /// This goes no further than the child.
    SetNull,
    /// `from` is a view of `to`.
    View,
}

/// A way in which deleting from one table changes rows of another, which a replica then cannot find.
struct Link {
    from: QualifiedName,
    to: QualifiedName,
    rule: Rule,
}

fn sets_null(key: &ForeignKey) -> bool {
    key.delete_rule == "SET NULL"
}

/// The names of two of `tables` of which the first cascades to the second, directly or not.
fn cascading_pair<'a>(
    tables: &'a [QualifiedName],
    links: &'a [Link],
    case: NameCase,
) -> Option<[&'a str; 2]> {
    let means = |written: &QualifiedName, stored: &QualifiedName| {
        case.same(&written.0, &stored.0) && case.may_mean(&written.1, &stored.1)
    };
    let step = |from: &BTreeSet<&QualifiedName>, rule: Rule| {
        let starts = |link: &Link| from.iter().any(|it| means(it, &link.from));
        let used = links.iter().filter(|it| it.rule == rule && starts(it));
        BTreeSet::from_iter(used.map(|it| &it.to))
    };
    let follow = |mut found: BTreeSet<&'a QualifiedName>, rule: Rule| loop {
        let next = step(&found, rule);
        if next.is_subset(&found) {
            return found;
        }
        found.extend(next);
    };
    let bases = Vec::from_iter(tables.iter().map(|it| follow([it].into(), Rule::View)));
    for (at, parents) in bases.iter().enumerate() {
        let deleted = follow(parents.clone(), Rule::Cascade);
        let changed = &step(&deleted, Rule::Cascade) | &step(&deleted, Rule::SetNull);
        if changed.is_empty() {
            continue;
        }
        let is_changed = |table: &&QualifiedName| changed.iter().any(|it| means(table, it));
        for (other, children) in bases.iter().enumerate() {
            if other != at && children.iter().any(is_changed) {
                return Some([&tables[at].1, &tables[other].1]);
            }
        }
    }
    None
}

impl Inspector<'_> {
    /// The cascades into the tables of one schema, and its views. `None` while a workflow's switch has renamed some.
    async fn links_of(&self, schema: &str) -> Result<Option<Vec<Link>>, Failure> {
        let schema = vt_sql::value::string("utf8mb4", schema.as_bytes());
        // After SET NULL a replica still finds the child's row if it has a primary key to search by.
        let sql = format!(
            "SELECT CAST(unique_constraint_schema AS BINARY), CAST(referenced_table_name AS BINARY), \
             CAST(constraint_schema AS BINARY), CAST(table_name AS BINARY), CAST(delete_rule AS BINARY), constraint_name \
             FROM information_schema.referential_constraints k WHERE constraint_schema = {schema} \
             AND (delete_rule = 'CASCADE' OR delete_rule = 'SET NULL' AND NOT EXISTS (SELECT 1 FROM information_schema.columns c \
             WHERE c.table_schema = {schema} AND c.table_name = k.table_name AND c.column_key = 'PRI')) \
             UNION ALL SELECT view_schema, view_name, table_schema, table_name, 'VIEW', NULL \
             FROM information_schema.view_table_usage WHERE view_schema = {schema}"
        );
        let mut links = Vec::new();
        for row in self.catalog_at(&self.keyspace().shards[0], sql).await? {
            let mut fields = row.into_iter().map(Option::unwrap_or_default);
            let mut field =
                || String::from_utf8_lossy(&fields.next().unwrap_or_default()).into_owned();
            let link = Link {
                from: (field(), field()),
                to: (field(), field()),
                rule: match field().as_str() {
                    "CASCADE" => Rule::Cascade,
                    "VIEW" => Rule::View,
                    _ => Rule::SetNull,
                },
            };
            let names = [&link.from.1, &link.to.1, &field()];
            if names.iter().any(|it| it.starts_with(HIDDEN_PREFIX)) {
                return Ok(None);
            }
            links.push(link);
        }
        Ok(Some(links))
    }

    /// The links of these tables' schemas, and of all schemas that those name.
    async fn links_around(&self, tables: &[QualifiedName]) -> Result<Vec<Link>, Failure> {
        let mut next = BTreeSet::from_iter(tables.iter().map(|it| it.0.clone()));
        let (mut done, mut links, began) = (BTreeSet::new(), Vec::new(), Instant::now());
        while let Some(schema) = next.first() {
            if let Some(found) = self.links_of(schema).await? {
                done.extend(next.pop_first());
                let named = found.iter().flat_map(|it| [&it.from.0, &it.to.0]);
                next.extend(named.filter(|it| !done.contains(*it)).cloned());
                links.extend(found);
            } else if began.elapsed() < SWITCH_TIME_MAX {
                tokio::time::sleep(SWITCH_POLL).await;
            } else {
                let error = WorkflowError::SwitchTooLong {
                    keyspace: self.keyspace().name.to_owned(),
                    waited_ms: SWITCH_TIME_MAX.as_millis() as u64,
                };
                return Err(RouterError::from(error).into());
            }
        }
        Ok(links)
    }

    /// Fails if one statement must not delete from all these tables, which are on the server of the first shard.
    pub async fn check_deletion(&self, tables: &[QualifiedName]) -> Result<(), Failure> {
        self.check_deletion_with(tables, &[]).await
    }

    /// Fails if a program has a DELETE that must not run, once the keyspace also has the foreign keys `new`.
    pub(super) async fn check_deletions_of(
        &self,
        program: &Program,
        new: &[ForeignKey],
    ) -> Result<(), Failure> {
        let (keyspace, options) = (self.keyspace(), LexOptions::default());
        let words = Cursor::new(&program.body, 0, &options);
        for word in words.filter(|it| it.keyword == Keyword::Delete) {
            let sql = &program.body[word.span.start..];
            let tables = changed_tables(
                sql,
                (keyspace.name, "utf8mb4"),
                (&options, Modes::default()),
            );
            // A program names the tables of other keyspaces by their schemas.
            let schema = |name: String| {
                if name == keyspace.name {
                    keyspace.shards[0].schema.clone()
                } else {
                    name
                }
            };
            let own = Vec::from_iter(tables.into_iter().map(|it| (schema(it.0), it.1)));
            if own.len() > 1 {
                self.check_deletion_with(&own, new).await?;
            }
        }
        Ok(())
    }

    /// Fails if, after this DDL, a foreign key would connect two tables from which a stored program deletes at once.
    pub(super) async fn check_new_cascades(
        &self,
        statement: &DdlStatement<'_>,
        changes: &Changes,
    ) -> Result<(), Failure> {
        let (mut keys, words) = (changes.foreign_keys(), statement.words());
        let Some(table) = changes.tables.first() else {
            return Ok(());
        };
        let primary = words.positions().filter(|at| words.is(*at, "PRIMARY"));
        let (dropped, added): (Vec<_>, Vec<_>) =
            primary.partition(|at| words.is_any(at.wrapping_sub(1), "DROP INDEX"));
        if !dropped.is_empty() && added.is_empty() {
            keys.extend(
                self.keys(table)
                    .await?
                    .foreign
                    .into_iter()
                    .filter(sets_null),
            );
        } else if keys.iter().any(sets_null)
            && (!added.is_empty() || self.keys(table).await?.primary().is_some())
        {
            keys.retain(|it| !sets_null(it));
        }
        keys.retain(|it| it.delete_rule == "CASCADE" || sets_null(it));
        if !keys.is_empty() {
            for program in self.programs_at(&self.first, false).await?.all {
                self.check_deletions_of(&program, &keys).await?;
            }
        }
        Ok(())
    }

    async fn check_deletion_with(
        &self,
        tables: &[QualifiedName],
        new: &[ForeignKey],
    ) -> Result<(), Failure> {
        let mut links = self.links_around(tables).await?;
        let named = |table: &str| (self.keyspace().shards[0].schema.clone(), table.to_owned());
        links.extend(new.iter().map(|it| Link {
            from: named(&it.parent),
            to: named(&it.child),
            rule: if sets_null(it) {
                Rule::SetNull
            } else {
                Rule::Cascade
            },
        }));
        // This saves asking for the servers' setting in the common case.
        if cascading_pair(tables, &links, NameCase::Insensitive).is_none() {
            return Ok(());
        }
        let Some([parent, child]) = cascading_pair(tables, &links, self.name_case().await?) else {
            return Ok(());
        };
        let message = format!(
            "vitrail: a DELETE from both {parent} and {child} would stop the replicas, because a foreign key \
             cascades from {parent} to {child}; delete from each in a statement of its own"
        );
        let code = NOT_SUPPORTED_YET;
        Err(RouterError::of_server(code, sql_state(code), message).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deleted(sql: &str) -> String {
        let options = LexOptions::default();
        if !may_delete_from_several(sql.as_bytes(), &options) {
            return "not parsed".to_owned();
        }
        let dialect = (&options, Modes::default());
        let tables = changed_tables(sql.as_bytes(), ("own", "utf8mb4"), dialect);
        Vec::from_iter(tables.iter().map(|it| format!("{}.{}", it.0, it.1))).join(" ")
    }

    #[test]
    fn the_tables_of_a_delete_are_found_in_each_of_its_forms() {
        for (sql, tables) in [
            (
                "DELETE p, c FROM p JOIN c USING (id) WHERE id = ?;",
                "own.p own.c",
            ),
            (
                "/* x */ delete a.*, b FROM k.p a, `c` b, other",
                "k.p own.c",
            ),
            (
                "DELETE FROM p, c USING p LEFT JOIN c ON p.id = c.id",
                "own.p own.c",
            ),
            ("DELETE /*!50000 p, c */ FROM p, c", "own.p own.c"),
            (
                "WITH w AS (SELECT 1 WHERE 1) DELETE p, c FROM p, c, w",
                "own.p own.c",
            ),
            ("DELETE p FROM p, c", "own.p"),
            ("DELETE FROM p WHERE id IN (1, 2)", "not parsed"),
            ("INSERT INTO p VALUES (1, 2)", "not parsed"),
        ] {
            assert_eq!(deleted(sql), tables, "{sql}");
        }
    }

    #[test]
    fn only_tables_that_a_cascade_connects_are_a_pair() {
        let name = |text: &str| {
            let (schema, table) = text.split_once('.').unwrap_or(("own", text));
            (schema.to_owned(), table.to_owned())
        };
        let links = [
            ("a", "b", Rule::Cascade),
            ("b", "c", Rule::Cascade),
            ("a", "d", Rule::Cascade),
            ("a", "other.far", Rule::Cascade),
            ("a", "表", Rule::Cascade),
            ("tree", "tree", Rule::Cascade),
            ("c", "nulled", Rule::SetNull),
            ("nulled", "e", Rule::Cascade),
            ("view_a", "a", Rule::View),
            ("view_b", "b", Rule::View),
            ("nested", "view_b", Rule::View),
        ];
        let links = links.map(|(from, to, rule)| Link {
            from: name(from),
            to: name(to),
            rule,
        });
        let pair = |tables: &str, case| {
            let tables = Vec::from_iter(tables.split(' ').map(name));
            cascading_pair(&tables, &links, case).map_or(String::new(), |it| it.join(" "))
        };
        assert_eq!(pair("a C", NameCase::Sensitive), "");
        for (tables, wanted) in [
            ("b a", "a b"),
            ("x A C", "A C"),
            ("tree tree", "tree tree"),
            ("tree a", ""),
            ("a nulled", "a nulled"),
            ("a e", ""),
            ("b d", ""),
            ("a a", ""),
            ("a other.far", "a far"),
            ("a other.b", ""),
            ("a \u{fffd}", "a \u{fffd}"),
            ("nested view_a", "view_a nested"),
            ("view_a a", ""),
        ] {
            assert_eq!(pair(tables, NameCase::Insensitive), wanted, "{tables}");
        }
    }
}
