//! The copy of one table in one direction, and the SQL that copies and compares its rows. Values stay in the server:
//! only keys pass through the engine.

use vt_planner::ddl::{Proof, TableFacts};
use vt_planner::sharding::{Column, ColumnKind};
use vt_proto::keyrange::KeyRange;
use vt_sql::{base_table::NOT_A_VIEW, value::string};
use vt_vschema::{TableVindex, vindex::KeyspaceId};

use super::conversion::{converted, converted_back};
use super::environment::Environment;
use super::exact::unrounded;
use super::key::{Key, RowKey};
use super::table::{Name, Table, full_type, is_integer, joined, quoted, type_name};

#[derive(Clone, Debug)]
pub struct Flow {
    /// Whether a value that the target would round is an error. ALTER TABLE rounds, but the reverse copy must not.
    pub is_exact: bool,
    /// The copy converts or computes values, so it runs in the environment's time zone as ALTER TABLE would. Otherwise it runs
    /// in UTC, in which no hour repeats.
    pub needs_local_time: bool,
    /// The copy fills an index whose entries depend on the time zone, and which MySQL's own ALTER TABLE would keep.
    pub recomputes_local_index: bool,
    /// A table on the server has an expression that depends on the time zone. Replicas compute it in the last zone that
    /// the binary log has named. Set only where [`Self::shifted_column`] needs it.
    pub server_computes_local_times: bool,
    /// The statement sets AUTO_INCREMENT, so the target does not get the source's counter.
    pub sets_next_id: bool,
    /// The target has a default, a generated column or an index whose expression is new.
    pub adds_expressions: bool,
    /// Applications have used the target, so its extra columns keep their values when a row is copied again. If false,
    /// they are reset to their defaults, which may depend on the row.
    pub keeps_extra: bool,
    /// Source and target have the same columns in the same order.
    pub keeps_columns: bool,
    pub environment: Environment,
    /// The table's name, for messages.
    pub table: String,
    /// The source tables. Each row is in exactly one of them.
    pub sources: Vec<Name>,
    pub targets: Vec<Name>,
    pub source_key: Key,
    pub target_key: Key,
    /// Chooses a row's target. None: every target gets every row.
    pub sharding: Option<Sharding>,
    pub lookups: Vec<Lookup>,
    /// Generated columns that must have the same values in the source and in the target.
    pub generated: Vec<(Column, Column)>,
    /// The foreign keys that only the target has, and that the source's rows must therefore be checked against.
    pub new_keys: Vec<NewKey>,
    /// Set if the target is a link table, which only helps to follow cascades.
    pub link: Option<LinkTable>,
    /// Pairs of a source column and its target column.
    copied: Vec<(Column, Column)>,
    /// Target columns without a source.
    extra: Vec<Column>,
}

/// What a flow into a link table has besides. `plan/cascades.rs` says what such a table is for.
#[derive(Clone, Debug, Default)]
pub struct LinkTable {
    /// Its CREATE TABLE, after the name.
    pub definition: String,
    /// The positions of its columns in the source. An update of other columns does not concern it.
    pub positions: Vec<usize>,
    /// The flow that has the same key, and must copy every row that a cascade may have changed here.
    pub feeds: Option<usize>,
}

/// A foreign key that MySQL does not enforce on the source.
#[derive(Clone, Debug)]
pub struct NewKey {
    pub name: String,
    /// Whether `columns` are of the source. Otherwise that lacks one of them, and the target's are checked.
    pub is_in_source: bool,
    pub columns: Vec<String>,
    pub parent: Name,
    /// The parent's alias in the query. Under LOCK TABLES it needs a lock of its own.
    pub alias: String,
    pub parent_columns: Vec<String>,
}

/// A vindex over the columns of a table, and the shards that it chooses from.
#[derive(Clone, Debug)]
pub struct Sharding {
    pub vindex: TableVindex,
    pub facts: TableFacts,
    pub ranges: Vec<KeyRange>,
}

/// The table of a lookup vindex, which is derived from the rows in a flow's targets.
#[derive(Clone, Debug)]
pub struct Lookup {
    pub vindex: String,
    /// The lookup table: a single one, or one in each shard.
    pub tables: Vec<Name>,
    pub sharding: Option<Sharding>,
    /// The columns of the owner table that the lookup vindex indexes.
    pub values: Key,
    /// The indexed columns of `values`, under their names in the lookup table.
    pub from: Key,
    pub to: String,
    pub is_unique: bool,
    pub ignores_nulls: bool,
}

impl Sharding {
    pub fn select(&self) -> String {
        let item = |name: &String| match self.facts.column(name) {
            Some(column) if is_integer(column) => format!("{} + 0", quoted(name)),
            Some(column) if !column.collation.is_empty() => {
                format!("CONVERT({} USING utf8mb4)", quoted(name))
            }
            _ => quoted(name),
        };
        joined(self.vindex.columns.iter().map(item), ", ")
    }

    /// The keyspace id and the shard for the first fields of a row of [`Self::select`].
    pub fn place(&self, fields: &[Option<impl AsRef<[u8]>>]) -> Option<(KeyspaceId, usize)> {
        let fields = fields.iter().take(self.vindex.columns.len());
        let fields = Vec::from_iter(fields.map(|it| it.as_ref().map(|it| it.as_ref().to_vec())));
        let id = Proof::place(&self.vindex, &self.facts, &fields)?;
        let shard = self
            .ranges
            .iter()
            .position(|it| it.contains(id.as_bytes()))?;
        Some((id, shard))
    }
}

impl Lookup {
    /// The select list that [`Self::entry`] needs from the owner table, which is sharded by `sharding`.
    pub fn select(&self, sharding: &Sharding) -> String {
        let own = self.sharding.as_ref().map(Sharding::select);
        joined(
            [self.values.select(), sharding.select()]
                .into_iter()
                .chain(own),
            ", ",
        )
    }

    /// A row's lookup entry: its table's position in `tables`, and its literals. None: a value is NULL or has no shard.
    pub fn entry(
        &self,
        sharding: &Sharding,
        row: &[Option<impl AsRef<[u8]>>],
    ) -> Option<(usize, RowKey)> {
        let (value, fields) = (
            self.values.of_result(row)?,
            &row[self.values.columns.len()..],
        );
        let home = match &self.sharding {
            Some(own) => own.place(&fields[sharding.vindex.columns.len()..])?.1,
            None => 0,
        };
        let (id, _) = sharding.place(fields)?;
        Some((home, format!("{value},{}", string("binary", id.as_bytes()))))
    }
}

/// The value that ALTER TABLE stores in a new NOT NULL column that has no default.
pub fn implicit_default(column: &Column) -> Option<&'static str> {
    Some(match column.kind {
        ColumnKind::Named if type_name(column) == "enum" => "1",
        ColumnKind::Json => "CAST('null' AS JSON)",
        ColumnKind::Geometry | ColumnKind::Vector | ColumnKind::Other => return None,
        kind if kind.is_string() => "''",
        _ => "0",
    })
}

pub fn needs_value(column: &Column) -> bool {
    !column.is_nullable && column.default.is_none() && !column.is_numbered
}

impl Flow {
    /// Creates a flow with no source or target tables yet. `target_name` maps a source column's name to the target's.
    pub fn new(
        (source, source_key): (&Table, Key),
        (target, target_key): (&Table, Key),
        target_name: impl Fn(&str) -> Option<String>,
    ) -> Self {
        let pair = |column: &Column| {
            let target = target.column(&target_name(&column.name)?)?;
            (!target.is_generated).then(|| (column.clone(), target.clone()))
        };
        let copied = Vec::from_iter(source.columns.iter().filter_map(pair));
        let is_extra = |it: &&Column| !it.is_generated && copied.iter().all(|pair| pair.1 != **it);
        Self {
            is_exact: false,
            recomputes_local_index: false,
            server_computes_local_times: false,
            sets_next_id: false,
            adds_expressions: false,
            keeps_extra: true,
            keeps_columns: source.columns == target.columns,
            environment: Environment::default(),
            needs_local_time: target.computes_local_times(),
            table: source.name.clone(),
            sources: Vec::new(),
            targets: Vec::new(),
            source_key,
            target_key,
            sharding: None,
            lookups: Vec::new(),
            generated: Vec::new(),
            new_keys: Vec::new(),
            link: None,
            extra: target.columns.iter().filter(is_extra).cloned().collect(),
            copied,
        }
    }

    /// A flow between two tables that both have this definition. Its key is empty if the table has no usable key.
    pub fn unchanged(table: &Table) -> Self {
        let key = Key::candidates(table).next().unwrap_or_default();
        let generated = table.columns.iter().filter(|it| it.is_generated);
        Self {
            generated: generated.map(|it| (it.clone(), it.clone())).collect(),
            ..Self::new((table, key.clone()), (table, key), |it| Some(it.to_owned()))
        }
    }

    pub fn copied(&self) -> &[(Column, Column)] {
        &self.copied
    }

    pub fn extra(&self) -> &[Column] {
        &self.extra
    }

    /// Whether the values of extra columns can be kept when a row is copied again. That needs a unique key.
    pub fn saves_extra(&self) -> bool {
        !self.extra.is_empty() && (self.source_key.is_unique || self.target_key.is_unique)
    }

    /// The name of the target's AUTO_INCREMENT column, if the source lacks it.
    pub fn new_numbers(&self) -> Option<&str> {
        let numbered = self.extra.iter().find(|it| it.is_numbered);
        numbered.map(|it| it.name.as_str())
    }

    /// The query for the key of one row that has no parent. `condition` gives the rows to check, for either key.
    pub fn orphan(&self, new: &NewKey, condition: impl Fn(&Key) -> String) -> String {
        let (table, key) = if new.is_in_source {
            (&self.sources[0], &self.source_key)
        } else {
            (&self.targets[0], &self.target_key)
        };
        let (parent, alias) = (&new.parent, quoted(&new.alias));
        let filled = new
            .columns
            .iter()
            .map(|it| format!("{} IS NOT NULL", quoted(it)));
        let pairs = new.parent_columns.iter().zip(&new.columns);
        let same =
            pairs.map(|(its, own)| format!("{alias}.{} = {table}.{}", quoted(its), quoted(own)));
        // With NOT EXISTS, MySQL might read the whole parent for each range.
        format!(
            "SELECT {} FROM {table} {} WHERE {} AND {} AND (SELECT 1 FROM {parent} AS {alias} {NOT_A_VIEW} WHERE {} LIMIT 1) IS NULL LIMIT 1",
            key.select(),
            key.hint(),
            condition(key),
            joined(filled, " AND "),
            joined(same, " AND ")
        )
    }

    /// Whether the copy creates dates from other types or defaults. The environment's date rules then apply, as in
    /// ALTER TABLE. Otherwise zero and invalid dates are allowed, so that existing ones can be copied.
    pub fn makes_dates(&self) -> bool {
        let fills_zero = |it: &Column| it.is_date() && needs_value(it) && !self.is_exact;
        self.copied
            .iter()
            .any(|(from, to)| to.is_date() && !from.is_date())
            || self.extra.iter().any(fills_zero)
    }

    /// Copies the rows of `source` that meet a condition. Extra columns get their defaults.
    pub fn insert(&self, source: &str, target: &Name, condition: &str) -> String {
        let extra = self.extra.iter().filter(|it| needs_value(it));
        let extra = extra.filter_map(|it| Some((it, implicit_default(it)?.to_owned())));
        self.insert_with(extra, target, &format!("{source} WHERE {condition}"))
    }

    /// The SQL expression whose value the copy stores in the target column `to`.
    pub fn value(&self, from: &Column, to: &Column) -> String {
        if to.is_numbered && !from.is_numbered && !self.is_exact {
            // ALTER TABLE would give such a row a new number, under which the engine could not find it again.
            let (value, keeps_zero) = (
                converted(from, to),
                self.environment.has_mode("NO_AUTO_VALUE_ON_ZERO"),
            );
            let is_number = if keeps_zero { "IS NOT NULL" } else { "<> 0" };
            return format!(
                "IF({value} {is_number}, {value}, 'NULL or 0, which must get a number first')"
            );
        }
        if self.is_exact {
            return unrounded(from, to).unwrap_or_else(|| converted_back(from, to));
        }
        converted(from, to)
    }

    fn insert_with<'a>(
        &'a self,
        extra: impl Iterator<Item = (&'a Column, String)>,
        target: &Name,
        from: &str,
    ) -> String {
        let copied = self
            .copied
            .iter()
            .map(|(from, to)| (to, self.value(from, to)));
        let pairs = copied
            .chain(extra)
            .map(|(to, value)| (quoted(&to.name), value));
        let (names, values): (Vec<_>, Vec<_>) = pairs.unzip();
        format!(
            "INSERT INTO {target} ({}) SELECT {} FROM {from}",
            names.join(", "),
            values.join(", ")
        )
    }

    /// Copies changed rows again. Their extra columns keep the values that [`Self::save_extra`] has put into `saved`, so
    /// that a dropped column is still filled after a switch back.
    pub fn reinsert(
        &self,
        source: &Name,
        target: &Name,
        condition: &str,
        saved: &Name,
    ) -> Vec<String> {
        if !self.saves_extra() || !self.keeps_extra {
            return vec![self.insert(&source.to_string(), target, condition)];
        }
        let keys = self.source_key.columns.iter().enumerate();
        let same = keys.map(|(at, it)| format!("`vitrail$k{at}` = {}", quoted(&it.name)));
        let join = format!("JOIN {saved} ON {}", joined(same, " AND "));
        let extra = self.extra.iter().enumerate();
        let extra = extra.map(|(at, it)| (it, format!("`vitrail$v{at}`")));
        let is_new = format!("{condition} AND `vitrail$k0` IS NULL");
        vec![
            self.insert_with(
                extra,
                target,
                &format!("{source} STRAIGHT_{join} WHERE {condition}"),
            ),
            self.insert(&format!("{source} LEFT {join}"), target, &is_new),
        ]
    }

    /// The query for the keys and extra columns of target rows. None: there are no extra columns.
    pub fn save_extra(&self, condition: &str) -> Option<String> {
        let target = self.targets.first().filter(|_| self.saves_extra())?;
        let keys = self.target_key.columns.iter().enumerate();
        let keys = keys.map(|(at, it)| format!("{} AS `vitrail$k{at}`", quoted(&it.name)));
        let values = self.extra.iter().enumerate();
        let values = values.map(|(at, it)| format!("{} AS `vitrail$v{at}`", quoted(&it.name)));
        let items = joined(keys.chain(values), ", ");
        Some(format!("SELECT {items} FROM {target} WHERE {condition}"))
    }

    /// A condition that matches these keys in the table of [`Self::create_saved`].
    pub fn saved_among(&self, keys: &[RowKey]) -> String {
        let mut key = self.target_key.clone();
        for (at, column) in key.columns.iter_mut().enumerate() {
            column.name = format!("vitrail$k{at}");
        }
        key.is_among(keys)
    }

    pub fn create_saved(&self, saved: &Name) -> Option<String> {
        let keys = (0..self.target_key.columns.len()).map(|at| format!("`vitrail$k{at}`"));
        let values = self
            .extra
            .iter()
            .enumerate()
            .filter_map(|(at, it)| without_default(&format!("vitrail$v{at}"), it));
        Some(format!(
            "CREATE TEMPORARY TABLE {saved} ({}PRIMARY KEY ({})) ENGINE = InnoDB {}",
            String::from_iter(values),
            joined(keys, ", "),
            self.save_extra("FALSE")?
        ))
    }

    pub fn row(&self, key: &RowKey) -> String {
        if key.is_empty() {
            return format!(
                "table {}, which has no key that is usable for naming its rows",
                self.table
            );
        }
        format!(
            "table {}, row {}",
            self.table,
            self.source_key.describe(key)
        )
    }
}

/// A column definition for CREATE TABLE ... SELECT, which would otherwise inherit a DEFAULT that names other columns.
pub fn without_default(name: &str, column: &Column) -> Option<String> {
    column.default_expression.as_ref()?;
    Some(format!("{} {} NULL, ", quoted(name), full_type(column)))
}
