//! Lets the probe of a table's join keys also read the columns that the statement needs, if it has few rows. The
//! statement then has these rows in its text: it names none of the table's shards, and fetches nothing for it.

use vt_sql::syntax::NodeKind;

use super::keys::Row;
use crate::sharding::catalog::column::Column;
use crate::sharding::context::Statement;
use crate::sharding::plan::encoding::is_short;
use crate::sharding::plan::shipment::Shipment;
use crate::sharding::select::columns::ColumnResolver;
use crate::sharding::select::needed_columns::needed;
use crate::sharding::select::scan::{Scan, shards_by_set};
use crate::sharding::select::shard_columns;
use crate::sharding::table::RoutedTable;
use crate::sharding::table::reduction::KnownRows;

/// With more expected rows, sending them back to a server costs more than reading them again.
const ROWS_MAX: u64 = 200;
/// Fewer rows lie in so few shards that reading them again is cheap, unless those are on another replica set.
const ROWS_MIN: u64 = 4;
/// Each column is selected in every shard that is probed, even in those without rows.
const COLUMNS_MAX: usize = 8;

/// The columns to read besides the join keys, if about `rows` rows are expected. Empty if that does not pay.
pub fn columns<'a>(
    statement: &Statement<'a>,
    table: &RoutedTable<'a>,
    rows: u64,
) -> Vec<&'a Column> {
    let catalog = statement.catalog;
    let is_cheap =
        |it: &&Column| is_short(it) || it.is_date() && !it.is_of_view && catalog.receives_dates();
    let pays =
        rows >= ROWS_MIN || shards_by_set(table).len() > 1 || catalog.key_limits().ignores_costs;
    let resolver = ColumnResolver {
        statement,
        all: std::slice::from_ref(table),
    };
    if statement.kind() != NodeKind::Query
        || table.is_copied
        || rows > ROWS_MAX
        || !pays
        || Scan::of(statement, table).locks()
        || !shard_columns::of_table(&resolver, table).is_ok_and(|it| it.is_empty())
    {
        return Vec::new();
    }
    let all = needed(statement, table).map_or(Vec::new(), |it| it.columns);
    if all.len() <= COLUMNS_MAX && all.iter().all(is_cheap) {
        all
    } else {
        Vec::new()
    }
}

/// The rows as SQL. Their fields from `start` on are those of `columns`. `None` if they have to be read again: there
/// were too many, or a value would not be the same.
pub fn known(columns: &[&Column], rows: &[&Row], start: usize) -> Option<KnownRows> {
    let columns = Vec::from_iter(columns.iter().copied().cloned());
    let mut shipment = Shipment::new(&columns);
    for row in rows {
        let fields = row.get(start..).filter(|it| it.len() == columns.len())?;
        shipment
            .add_tagged(fields.iter().map(|it| Some(it.into())))
            .ok()?;
    }
    // A zero date would arrive with a warning.
    let is_usable = !columns.is_empty() && !rows.is_empty() && !shipment.has_zero_dates;
    is_usable.then(|| KnownRows {
        columns: columns.iter().map(|it| it.name.clone()).collect(),
        literal: shipment.into_sql().into(),
    })
}
