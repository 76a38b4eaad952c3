//! Asks a server for the types of a query's expressions, without reading rows. Values need a declared type to go to
//! another server, and only MySQL knows what each of its functions returns.

use super::Part;
use super::query::ResultColumn;
use crate::sharding::catalog::column::Column;

/// The query for types selects three columns per expression: its value, its first character and its collation.
const COLUMNS_PER_EXPRESSION: usize = 3;
/// The `decimals` of a FLOAT or DOUBLE that is shown with all its digits.
const NOT_FIXED: u8 = 31;
const TYPE_LONGLONG: u8 = 8;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TypeProbe {
    pub part: Part,
    /// The number of expressions whose types are probed.
    pub count: usize,
}

impl TypeProbe {
    /// Builds a probe for the columns of `select` at the positions `wanted`. `select` has `width` columns and no LIMIT.
    pub(crate) fn new(select: Part, width: usize, wanted: &[usize]) -> Self {
        let names: Vec<_> = (0..width).map(|it| format!("p{it}")).collect();
        let list = wanted
            .iter()
            .map(|it| format!(", p{it}, LEFT(p{it}, 1), CAST(COLLATION(p{it}) AS BINARY)"));
        let list: String = list.collect();
        // The outer join gives COLLATION() a row, though the query has none.
        let head = format!("SELECT 1{list} FROM (SELECT 1) AS one LEFT JOIN (");
        let tail = format!(" LIMIT 0) AS types ({}) ON TRUE LIMIT 1", names.join(", "));
        let sql = [head.as_bytes(), &select.text.bytes, tail.as_bytes()].concat();
        TypeProbe {
            part: Part::new(select.set, select.schema, sql),
            count: wanted.len(),
        }
    }

    /// Parses the expressions' types from the result. `None` for one whose values might change on another server.
    pub fn types(
        &self,
        columns: &[ResultColumn],
        rows: &[Vec<Option<Vec<u8>>>],
    ) -> Vec<Option<Column>> {
        // With `resultset_metadata = NONE` there are no types, and even the leading `1` appears as text.
        let has_metadata = columns.first().is_some_and(|it| it.kind == TYPE_LONGLONG);
        let row = rows.first().filter(|_| has_metadata);
        let types = (0..self.count).map(|index| {
            let at = 1 + index * COLUMNS_PER_EXPRESSION;
            let collation = std::str::from_utf8(row?.get(at + 2)?.as_deref()?).ok()?;
            // Lengths are in bytes of `character_set_results`, so the one-character column gives the bytes per
            // character.
            let character = columns.get(at + 1)?.length.max(1);
            column_of(*columns.get(at)?, character, collation)
        });
        types.collect()
    }
}

/// Derives a column type from result metadata. `character` is the bytes per character that `result.length` counts.
fn column_of(result: ResultColumn, character: u32, collation: &str) -> Option<Column> {
    let is_binary = collation == "binary";
    let (length, decimals) = (result.length.div_ceil(character), result.decimals);
    let sign = if result.is_unsigned { " unsigned" } else { "" };
    let (name, rest) = match result.kind {
        _ if result.has_members => return None,
        1 => ("tinyint", sign.to_owned()),
        2 => ("smallint", sign.to_owned()),
        9 => ("mediumint", sign.to_owned()),
        3 => ("int", sign.to_owned()),
        8 => ("bigint", sign.to_owned()),
        246 if decimals <= 30 => ("decimal", format!("(65,{decimals})")),
        4 if decimals == NOT_FIXED => ("float", String::new()),
        5 if decimals == NOT_FIXED => ("double", String::new()),
        7 if decimals <= 6 => ("timestamp", format!("({decimals})")),
        11 if decimals <= 6 => ("time", format!("({decimals})")),
        12 if decimals <= 6 => ("datetime", format!("({decimals})")),
        10 => ("date", String::new()),
        13 => ("year", String::new()),
        245 => ("json", String::new()),
        // A computed VECTOR is reported as a BLOB, but a union cannot mix the two.
        249..=252 if is_binary => return None,
        249..=252 => ("longtext", String::new()),
        253 if is_binary => ("varbinary", format!("({length})")),
        253 => ("varchar", format!("({length})")),
        254 if is_binary && length > 0 => ("binary", format!("({length})")),
        254 if !is_binary => ("char", format!("({length})")),
        _ => return None,
    };
    let has_collation = !is_binary && result.kind >= 249;
    let collation = if has_collation { collation } else { "" };
    let definition = format!("{name}{rest}");
    Some(Column::described("", name, &definition, collation, ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_are_counted_in_characters_and_missing_metadata_gives_no_type() {
        let column = |kind, length| ResultColumn {
            kind,
            length,
            ..ResultColumn::default()
        };
        let probe = TypeProbe::new(Part::new(0, String::new(), "SELECT LOWER(a)"), 1, &[0]);
        let rows = [vec![None, None, None, Some(b"latin1_bin".to_vec())]];
        let mut columns = [(8, 2), (253, 28), (253, 4), (253, 64)].map(|it| column(it.0, it.1));
        let expected = Column::described("", "varchar", "varchar(7)", "latin1_bin", "");
        assert_eq!(probe.types(&columns, &rows), [Some(expected)]);
        columns[0].kind = 253;
        assert_eq!(probe.types(&columns, &rows), [None]);
    }

    #[test]
    fn a_computed_blob_has_no_type_because_it_may_be_a_vector() {
        let blob = ResultColumn {
            kind: 252,
            length: 65_532,
            ..ResultColumn::default()
        };
        assert_eq!(column_of(blob, 1, "binary"), None);
    }
}
