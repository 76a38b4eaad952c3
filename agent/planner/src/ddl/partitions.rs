//! Finds the rows that fit no partition of an ALTER TABLE. A temporary table cannot have partitions, so a
//! [`Trial`](super::Trial) does not notice them. The shard with such a row runs the statement first, and MySQL decides there.

use vt_sql::{
    LexOptions,
    ddl::{Action, DdlStatement, ItemKind, Name, Words},
    splice::qualified,
};

use super::trial::plain_text;

/// The rows for which new partitions by RANGE or LIST have no place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnplacedRows {
    /// Whether the statement also changes a column of the partitions, so that the present values say nothing.
    pub are_unknown: bool,
    condition: Vec<u8>,
    /// The partitions that are reorganized, in parentheses. Empty if all are replaced.
    sources: Vec<u8>,
}

/// The tokens after `PARTITION BY`.
fn method(words: Words<'_>) -> Option<Words<'_>> {
    let mut outer = words.outermost();
    let at = outer.find(|it| words.is(*it, "PARTITION") && words.is(it + 1, "BY"))?;
    Some(words.rest(at + 2))
}

fn tuple(values: &[Words<'_>]) -> Vec<u8> {
    let values = Vec::from_iter(values.iter().map(|it| plain_text(*it)));
    [b"(", &values.join(&b", "[..])[..], b")"].concat()
}

impl UnplacedRows {
    /// Whether the statement may define partitions that replace others.
    pub fn are_possible(sql: &[u8], options: &LexOptions) -> bool {
        let statement = DdlStatement::parse(sql, options);
        let words = statement.words();
        words.find("VALUES").is_some()
            && (method(words).is_some() || words.find("REORGANIZE").is_some())
    }

    /// `definition` is the table's SHOW CREATE TABLE. `None` if every row has a partition.
    pub fn of(sql: &[u8], definition: &[u8], options: &LexOptions) -> Option<Self> {
        let [new, old] = [sql, definition].map(|it| DdlStatement::parse(it, options));
        let words = new.words();
        let (method, partitions, sources) = match method(words) {
            Some(method) => (method, method, Vec::new()),
            None => {
                let (first, into) = (words.find("REORGANIZE")? + 2, words.find("INTO")?);
                let sources = tuple(&words.part(first..into).split());
                (method(old.words())?, words.rest(into), sources)
            }
        };
        let is_list =
            |it: &usize| partitions.symbol(*it) == b'(' && partitions.is(it + 1, "PARTITION");
        let all = partitions
            .rest(partitions.outermost().find(is_list)?)
            .list();
        let bounds = all
            .iter()
            .map(|it| Some(it.rest(it.find("VALUES")?).list()));
        let (key, bounds) = (method.list(), bounds.collect::<Option<Vec<_>>>()?);
        let condition = if method.is(0, "RANGE") {
            // Without parentheses, the bound is MAXVALUE.
            let last = bounds.last()?;
            let count = last.iter().take_while(|it| !it.is(0, "MAXVALUE")).count();
            let operator: &[u8] = if count < key.len() { b" > " } else { b" >= " };
            let key = key.get(..count).filter(|it| !it.is_empty())?;
            [tuple(key), tuple(&last[..count])].join(operator)
        } else {
            let equals = |it: &Words<'_>| [tuple(&key), plain_text(*it)].join(&b" <=> "[..]);
            let each = Vec::from_iter(bounds.iter().flatten().map(equals));
            [b"NOT (", &each.join(&b" OR "[..])[..], b")"].concat()
        };
        let is_in_key = |name: &Name| {
            let has = |part: &Words<'_>| {
                part.positions()
                    .any(|at| part.lowercase(at) == name.lowercase())
            };
            key.iter().any(has)
        };
        let are_unknown = new.actions().any(|action| match action {
            Action::Redefine(_, column) => is_in_key(&column.name),
            Action::RenameColumn(_, name) => is_in_key(name),
            Action::Add(items) => items
                .iter()
                .any(|it| matches!(&it.kind, ItemKind::Column(column) if is_in_key(&column.name))),
            Action::Convert(_) => method.is(1, "COLUMNS"),
            _ => false,
        });
        Some(Self {
            are_unknown,
            condition,
            sources,
        })
    }

    /// The query for one such row of a shard.
    pub fn query(&self, schema: &str, table: &[u8]) -> Vec<u8> {
        let partition: &[u8] = if self.sources.is_empty() {
            b""
        } else {
            b" PARTITION "
        };
        [
            b"SELECT /*+ SET_VAR(sql_big_selects = ON) */ 1 FROM ",
            &qualified(schema, table)[..],
            partition,
            &self.sources,
            b" WHERE ",
            &self.condition,
            b" LIMIT 1",
        ]
        .concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_condition_matches_the_rows_beyond_the_last_range_or_in_no_list() {
        let definition = b"CREATE TABLE t (a INT) /*!50100 PARTITION BY LIST (`a`) (PARTITION p VALUES IN (1,2)) */";
        for (clause, expected) in [
            (
                "PARTITION BY RANGE (YEAR(d)) (PARTITION p VALUES LESS THAN (5), PARTITION q VALUES LESS THAN (9))",
                " WHERE (YEAR(d)) >= (9)",
            ),
            (
                "PARTITION BY RANGE (a) (PARTITION p VALUES LESS THAN MAXVALUE)",
                "",
            ),
            (
                "PARTITION BY RANGE (a) (PARTITION p VALUES LESS THAN (MAXVALUE))",
                "",
            ),
            (
                "ADD KEY (b) PARTITION BY RANGE COLUMNS (a, b) (PARTITION p VALUES LESS THAN (3, MAXVALUE))",
                " WHERE (a) > (3)",
            ),
            (
                "PARTITION BY LIST COLUMNS (a, b) (PARTITION p VALUES IN ((1, NULL)), PARTITION q VALUES IN ((2, 'x')))",
                " WHERE NOT ((a, b) <=> (1, NULL) OR (a, b) <=> (2, 'x'))",
            ),
            (
                "REORGANIZE PARTITION p INTO (PARTITION p VALUES IN (1))",
                " PARTITION (p) WHERE NOT ((`a`) <=> 1)",
            ),
            ("PARTITION BY HASH (a) PARTITIONS 4", ""),
        ] {
            let sql = format!("ALTER TABLE t {clause}");
            let rows = UnplacedRows::of(sql.as_bytes(), definition, &LexOptions::default());
            let query =
                String::from_utf8(rows.map_or(Vec::new(), |it| it.query("s", b"t"))).unwrap();
            let found = query
                .split_once("`s`.`t`")
                .map_or("", |it| it.1.trim_end_matches(" LIMIT 1"));
            assert_eq!(found, expected, "{clause}");
        }
    }
}
