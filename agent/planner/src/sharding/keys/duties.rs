//! Decides which keys the router must enforce for a write to one table.

use std::collections::BTreeSet;

use vt_sql::{IgnoreCase, ddl::OnChange, syntax::NodeKind};

use super::related::KeyedTable;
use crate::sharding::catalog::keys::{ForeignKey, UniqueKey};
use crate::sharding::context::Statement;
use crate::sharding::dml::by_key::{assigned, is_joined};
use crate::sharding::dml::column_values::keeps_value;
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::sql::key_checks;
use crate::sharding::table::RoutedTable;

/// What a write does to the rows of a table.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Event {
    Insert,
    /// With the columns that may change.
    Update(Vec<String>),
    Delete,
}

impl Event {
    /// What an UPDATE or DELETE does to one of its tables.
    pub fn of(statement: &Statement<'_>, used: &RoutedTable<'_>) -> Self {
        if matches!(statement.kind(), NodeKind::Delete { .. }) {
            return Event::Delete;
        }
        let mut all = assigned(statement, used);
        all.retain(|(name, value)| {
            is_joined(statement, used) || !keeps_value(statement, name, *value)
        });
        Event::Update(
            all.iter()
                .map(|it| String::from_utf8_lossy(&it.0).into_owned())
                .collect(),
        )
    }

    /// The word for it in CREATE TRIGGER.
    pub fn word(&self) -> &'static str {
        match self {
            Event::Insert => "INSERT",
            Event::Update(_) => "UPDATE",
            Event::Delete => "DELETE",
        }
    }

    pub fn touches<'c>(&self, columns: impl IntoIterator<Item = &'c String>) -> bool {
        let Event::Update(changed) = self else {
            return true;
        };
        let is_changed = |name: &String| changed.iter().any(|it| it.eq_ignore_case(name));
        columns.into_iter().any(is_changed)
    }

    /// What the key does to the children after this event in their parent. `None` if it forbids the event.
    pub fn in_children(&self, key: &ForeignKey) -> Option<Event> {
        match key.action(*self == Event::Delete) {
            OnChange::Restrict => None,
            OnChange::Cascade if *self == Event::Delete => Some(Event::Delete),
            _ => Some(Event::Update(key.columns.clone())),
        }
    }
}

/// The keys that the router enforces for one write.
#[derive(Default)]
pub struct Duties<'a> {
    /// The unique keys whose new values must not be in other shards.
    pub unique: Vec<&'a UniqueKey>,
    /// The table's foreign keys, whose new values need a parent row.
    pub parents: Vec<&'a ForeignKey>,
    /// The foreign keys whose children must follow the write, or forbid it.
    pub children: Vec<&'a ForeignKey>,
    /// Whether MySQL would look for a parent in the wrong shard, also if the write leaves that key as it is.
    pub misses_parents: bool,
    /// Whether the router runs a cascade or looks for children, which MySQL must not do too.
    pub cascades: bool,
}

/// The tables and events that a search through cascades has seen. Keys may form a cycle.
type Visited = BTreeSet<(Vec<u8>, Event)>;

impl<'a> Duties<'a> {
    pub fn of(table: &KeyedTable<'_, 'a>, event: &Event) -> Result<Self, Refusal> {
        Self::with_checks_off(table, event, false)
    }

    /// `are_off`: the router has turned MySQL's checks off anyway, for another part of the statement.
    pub fn with_checks_off(
        table: &KeyedTable<'_, 'a>,
        event: &Event,
        are_off: bool,
    ) -> Result<Self, Refusal> {
        let keys = table.keys()?;
        let (mut duties, columns) = (Duties::default(), table.columns()?);
        let unique = keys
            .unique
            .iter()
            .filter(|it| it.is_plain && it.spans_shards(table.entry, columns));
        if keys.foreign.is_empty() && keys.referencing.is_empty() && unique.clone().count() == 0 {
            return Ok(duties);
        }
        let event = &with_automatic_columns(table, event)?;
        if *event != Event::Delete {
            duties.unique = unique.filter(|it| event.touches(&it.columns)).collect();
        }
        if !key_checks::are_on(table.statement) {
            return Ok(duties);
        }
        let moves =
            matches!(event, Event::Update(_)) && event.touches(table.entry.sharding_columns());
        // A row that moves is inserted without checks, because one of its other parents may be changing just now.
        duties.misses_parents = misses_parents(table, event)? || moves && !keys.foreign.is_empty();
        let mut referencing = Vec::new();
        for key in referenced(table, event)? {
            let is_routers = needs_router(table, key, event, &mut Visited::new())?;
            // MySQL would find the children of a row that the statement deletes later, or that moves to another shard.
            // So would a replica of the keyspace's log, which can get a parent's DELETE before that of its children.
            duties.cascades |= moves || is_routers || table.is_waived(key)?;
            referencing.push((key, is_routers));
        }
        let has_all = are_off || duties.misses_parents || duties.cascades;
        for (key, is_routers) in referencing {
            if (has_all || is_routers) && !table.is_waived(key)? {
                duties.children.push(key);
            }
        }
        let own = keys
            .foreign
            .iter()
            .filter(|_| has_all && *event != Event::Delete);
        let own = own.filter(|it| event.touches(&it.columns) && !table.entry.waives(&it.name));
        duties.parents = own.collect();
        Ok(duties)
    }

    /// Whether the router must know the rows of the write.
    pub fn needs_rows(&self) -> bool {
        !(self.unique.is_empty() && self.parents.is_empty() && self.children.is_empty())
    }

    /// Whether MySQL can run the write as if there were no other shards.
    pub fn is_empty(&self) -> bool {
        !(self.needs_rows() || self.misses_parents || self.cascades)
    }

    /// The columns of the table that these keys consist of or refer to.
    pub fn columns(&self) -> impl Iterator<Item = &'a String> {
        let unique = self.unique.iter().flat_map(|it| &it.columns);
        let own = self.parents.iter().flat_map(|it| &it.columns);
        let referenced = self.children.iter().flat_map(|it| &it.parent_columns);
        let to_itself = self.children.iter().filter(|it| it.child == it.parent);
        unique
            .chain(own)
            .chain(referenced)
            .chain(to_itself.flat_map(|it| &it.columns))
    }
}

/// Makes the write's statements run without MySQL's foreign key checks.
pub fn take_over(table: &KeyedTable<'_, '_>, event: &Event) -> Result<(), Refusal> {
    let mut triggers = table.details()?.triggers.iter();
    if triggers.any(|it| it.event == event.word() && it.writes_rows) {
        return construct(format!(
            "this {} of {}, because its trigger writes to other tables, and one of its foreign keys spans shards; keep the \
             tables of that key in the first shard, or drop the trigger",
            event.word(),
            table.shown()
        ));
    }
    table.statement.questions.skips_key_checks.set(true);
    table.statement.questions.note_effect();
    Ok(())
}

/// The columns whose values MySQL sets by itself in this kind of write.
pub fn automatic_columns(
    table: &KeyedTable<'_, '_>,
    event: &Event,
) -> Result<Vec<String>, Refusal> {
    let triggers = table.details()?.triggers.iter();
    let sets = triggers
        .filter(|it| it.event == event.word())
        .flat_map(|it| &it.sets);
    let columns = table.columns()?.iter();
    let computed = columns.filter(|it| it.is_generated || it.is_updated && *event != Event::Insert);
    Ok(computed.map(|it| &it.name).chain(sets).cloned().collect())
}

fn with_automatic_columns(table: &KeyedTable<'_, '_>, event: &Event) -> Result<Event, Refusal> {
    Ok(match event {
        Event::Update(assigned) => {
            Event::Update([assigned.clone(), automatic_columns(table, event)?].concat())
        }
        other => other.clone(),
    })
}

/// The foreign keys that refer to values which the event removes.
fn referenced<'a>(
    table: &KeyedTable<'_, 'a>,
    event: &Event,
) -> Result<Vec<&'a ForeignKey>, Refusal> {
    let all = table.keys()?.referencing.iter();
    let lost = all.filter(|it| *event != Event::Insert && event.touches(&it.parent_columns));
    Ok(lost.collect())
}

fn misses_parents(table: &KeyedTable<'_, '_>, event: &Event) -> Result<bool, Refusal> {
    let keys = table.keys()?;
    for key in keys.foreign.iter().filter(|_| *event != Event::Delete) {
        if event.touches(keys.columns_that_check(key))
            && (table.spans(key)? || table.is_waived(key)?)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether MySQL cannot follow this key alone: children are in other shards, or its cascade has effects there.
fn needs_router(
    parent: &KeyedTable<'_, '_>,
    key: &ForeignKey,
    event: &Event,
    visited: &mut Visited,
) -> Result<bool, Refusal> {
    if parent.spans(key)? || parent.is_waived(key)? {
        return Ok(true);
    }
    let (child, Some(event)) = (parent.other(&key.child)?, event.in_children(key)) else {
        return Ok(false);
    };
    if !visited.insert((child.name.clone(), event.clone())) {
        return Ok(false);
    }
    if changes_vindexes(&child, &event) || misses_parents(&child, &event)? {
        return Ok(true);
    }
    for key in referenced(&child, &event)? {
        if needs_router(&child, key, &event, visited)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the event changes lookup entries, or the shard of a row.
pub fn changes_vindexes(table: &KeyedTable<'_, '_>, event: &Event) -> bool {
    match event {
        Event::Update(_) => event.touches(table.entry.vindexes.iter().flat_map(|it| &it.columns)),
        _ => table.entry.owned_lookups().next().is_some(),
    }
}
