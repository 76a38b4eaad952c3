//! Hides the rows of other shards in `information_schema` tables. If a query does not filter by schema, the table is
//! replaced by a filtered derived table. MySQL merges that into the query, and the result is correct in every kind of
//! join.

use vt_sql::{
    Span,
    splice::quoted,
    syntax::{
        NodeId, NodeKind, Operator,
        names::{ConditionPlace, Source, TableId, Value},
    },
};

use super::query::{Operand, Rewriter, WantedName};
use super::tables::file_name;
use super::{hide_lookups, literal};

impl Rewriter<'_> {
    pub fn table(&mut self, node: NodeId) {
        let Some(id) = self.names.tables.iter().position(|it| it.node == node) else {
            return;
        };
        let id = TableId(id);
        let Some(condition) = self.condition(id) else {
            return;
        };
        let names = self.path(node);
        let [first, .., last] = names[..] else {
            return;
        };
        let name = Span::new(first.start, last.end);
        let text = String::from_utf8_lossy(name.of(self.sql)).into_owned();
        let select = format!(
            "SELECT {} FROM {text} WHERE {condition}",
            self.items_of(id).unwrap_or("*".to_owned())
        );
        let start = self.tree.span(node).start;
        if start < name.start {
            // The statement has the form `TABLE information_schema.tables`.
            self.edits.replace(Span::new(start, name.end), select);
            return;
        }
        let mut derived = format!("({select})").into_bytes();
        if self.names.table(id).alias.is_none() {
            derived.extend_from_slice(b" AS ");
            derived.extend(quoted(&last.name_of(self.sql)));
        }
        self.edits.replace(name, derived);
    }

    /// The WHERE condition that hides the rows of other shards and of lookup tables. `None` if the table needs none.
    fn condition(&self, id: TableId) -> Option<String> {
        let listed = self.listed(self.names.table(id).source)?;
        let hidden = if listed.is_of_file {
            self.place.hidden_list(file_name)
        } else {
            self.place.hidden_list(str::to_owned)
        };
        let is_whole = self.place.hidden().next().is_none() || self.is_fixed(id, listed.owner);
        let shards = (!is_whole).then(|| format!("{} NOT IN {hidden}", listed.owner));
        let lookups = hide_lookups(self.sql, "TABLE_NAME")
            .filter(|_| self.place.has_lookups && listed.lists_tables());
        let all = shards
            .into_iter()
            .chain(lookups)
            .reduce(|one, other| format!("{one} AND {other}"));
        all.or_else(|| self.items_of(id).map(|_| "TRUE".to_owned()))
    }

    /// The columns of `information_schema.tables`, with the next ids of sharded tables. `None` if it is not needed.
    fn items_of(&self, id: TableId) -> Option<String> {
        let listed = self.listed(self.names.table(id).source)?;
        (listed.name == "TABLES" && !self.place.next_ids.is_empty()).then_some(())?;
        let schema = literal(self.place.schema);
        let cases = self.place.next_ids.iter().map(|(table, id)| {
            format!(
                " WHEN TABLE_SCHEMA = {schema} AND TABLE_NAME = {} THEN {id}",
                literal(table)
            )
        });
        Some(format!(
            "TABLE_CATALOG, TABLE_SCHEMA, TABLE_NAME, TABLE_TYPE, ENGINE, VERSION, ROW_FORMAT, TABLE_ROWS, AVG_ROW_LENGTH, \
             DATA_LENGTH, MAX_DATA_LENGTH, INDEX_LENGTH, DATA_FREE, CAST(CASE{} ELSE `AUTO_INCREMENT` END AS UNSIGNED) AS `AUTO_INCREMENT`, \
             CREATE_TIME, UPDATE_TIME, CHECK_TIME, TABLE_COLLATION, CHECKSUM, CREATE_OPTIONS, TABLE_COMMENT",
            String::from_iter(cases)
        ))
    }

    /// Whether the query already restricts this table to specific schemas.
    fn is_fixed(&self, id: TableId, owner: &str) -> bool {
        let is_owner = |name: Span| {
            let name = name.name_of(self.sql);
            name.eq_ignore_ascii_case(owner.as_bytes())
        };
        let is_constant = |value: Value| matches!(value, Value::Constant(_) | Value::OneOf(_));
        let mut facts = self.names.facts.iter();
        if facts
            .any(|it| it.column.table == id && is_owner(it.column.name) && is_constant(it.value))
        {
            return true;
        }
        let block = self.names.block(self.names.table(id).block);
        let is_owner = |node: NodeId| {
            let is_its = self.owner(node) == Some(id);
            let name = self.tree.children(node).last();
            is_its && name.is_some_and(|it| is_owner(self.tree.span(it)))
        };
        block.conditions.iter().any(|condition| {
            let is_equal = self.tree.kind(condition.node) == NodeKind::Operator(Operator::Equal);
            if condition.place != ConditionPlace::Where || !is_equal {
                return false;
            }
            let sides = self.tree.children(condition.node);
            let sides: Vec<_> = sides.map(|it| self.tree.bare(it)).collect();
            sides.iter().any(|it| is_owner(*it))
                && sides.iter().any(|it| self.side(*it) == Operand::Own)
        })
    }

    /// Rewrites a column reference. MySQL accepts an `information_schema` table's name in any case and with its schema,
    /// but the derived table that replaces it has exactly one alias.
    pub fn column(&mut self, id: NodeId, wanted: WantedName) {
        let names = self.path(id);
        let Some(last) = names.last() else {
            return;
        };
        let table = self.owner(id).filter(|_| names.len() > 1);
        let text = match table.and_then(|table| self.alias(table)) {
            Some(alias) => [&quoted(&alias)[..], b".", last.of(self.sql)].concat(),
            None => self.tree.span(id).of(self.sql).to_vec(),
        };
        let changed = if wanted == WantedName::Keyspace && self.names_schema(id, 0) {
            let text = String::from_utf8_lossy(&text);
            let (schema, keyspace) = (literal(self.place.schema), literal(self.place.keyspace));
            format!("IF({text} = {schema}, {keyspace}, {text})").into_bytes()
        } else {
            text
        };
        let span = self.tree.span(id);
        if changed != span.of(self.sql) {
            self.edits.replace(span, changed);
        }
    }

    /// Rewrites a qualified star, such as `tables.*`, to use the derived table's alias.
    pub fn star(&mut self, id: NodeId) {
        let names = self.path(id);
        let (Some(first), Some(last)) = (names.first(), names.last()) else {
            return;
        };
        let name = last.name_of(self.sql);
        let mut aliases = (0..self.names.tables.len()).filter_map(|it| self.alias(TableId(it)));
        if let Some(alias) = aliases.find(|it| it.eq_ignore_ascii_case(&name)) {
            self.edits
                .replace(Span::new(first.start, last.end), quoted(&alias));
        }
    }

    /// The alias of the derived table that replaces this table, if the query gives it none.
    fn alias(&self, id: TableId) -> Option<Vec<u8>> {
        let table = self.names.table(id);
        let Source::Stored { name, .. } = table.source else {
            return None;
        };
        let is_replaced = table.alias.is_none() && self.condition(id).is_some();
        is_replaced.then(|| name.name_of(self.sql).into_owned())
    }
}
