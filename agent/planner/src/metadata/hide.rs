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

use super::literal;
use super::query::{Operand, Rewriter, WantedName};
use super::tables::{Listed, file_name};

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
        let select = format!("SELECT * FROM {text} WHERE {condition}");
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

    /// The WHERE condition that hides the other shards' rows in this table.
    fn condition(&self, id: TableId) -> Option<String> {
        let listed = self.replaced(id)?;
        let hidden = if listed.is_of_file {
            self.place.hidden_list(file_name)
        } else {
            self.place.hidden_list(str::to_owned)
        };
        Some(format!("{} NOT IN {hidden}", listed.owner))
    }

    /// The `information_schema` table that `id` refers to, if it must be filtered to hide other shards.
    fn replaced(&self, id: TableId) -> Option<&'static Listed> {
        let listed = self.listed(self.names.table(id).source)?;
        let is_whole = self.place.hidden().next().is_none() || self.is_fixed(id, listed.owner);
        (!is_whole).then_some(listed)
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
        let is_replaced = table.alias.is_none() && self.replaced(id).is_some();
        is_replaced.then(|| name.name_of(self.sql).into_owned())
    }
}
