//! What a foreign key does after its parent rows are deleted or changed: it cascades, or fails if there are children.

use vt_sql::{
    IgnoreCase,
    ddl::OnChange,
    splice::{qualified, quoted},
    value::{Form, is_null},
};

use super::duties::{Duties, Event, changes_vindexes};
use super::related::KeyedTable;
use super::unique::list;
use crate::sharding::catalog::Isolation;
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::catalog::keys::ForeignKey;
use crate::sharding::limits::KEYS_PER_STATEMENT;
use crate::sharding::plan::key_steps::{Cascade, ChildPages, KeyValues};
use crate::sharding::plan::query::{Item, Query};
use crate::sharding::plan::{Part, StepKind, WriteStep};
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::sql::literal::{Key, stored_literal};
use crate::sharding::table::identity::{self, condition};

/// The most children that one statement of a cascade changes, if the router has to read them.
const CASCADE_ROWS: u64 = 2_000;
/// The most memory for the keys of [`ChildPages`], at each level of a cascade.
const PAGE_BYTES: usize = 8 << 20;
/// The memory for a value besides its characters, or for a whole number.
const VALUE_BYTES: usize = 128;

/// The referenced values of a parent row that the write removes.
pub struct LostValues {
    pub old: KeyValues,
    /// The values that replace them. Empty if the row is deleted.
    pub new: KeyValues,
    /// The row's primary key after the write, by which error 1761 names it.
    pub record: KeyValues,
}

/// The steps to run after the write. Each cascade is a statement of its own, so the children's keys and lookups follow.
pub fn steps(
    parent: &KeyedTable<'_, '_>,
    key: &ForeignKey,
    event: &Event,
    mut lost: Vec<LostValues>,
) -> Result<Vec<WriteStep>, Refusal> {
    lost.retain(|it| !it.old.iter().any(|it| is_null(it)));
    let (child, mut steps) = (parent.other(&key.child)?, Vec::new());
    let action = key.action(*event == Event::Delete);
    let copies = action == OnChange::Cascade && *event != Event::Delete;
    for lost in lost.chunks(if copies { 1 } else { KEYS_PER_STATEMENT }) {
        parent.statement.questions.relies_on_locks.set(true);
        let filter = children_of(&child, key, lost);
        let kind = match event.in_children(key) {
            None => forbid(
                &child,
                &filter,
                Refusal::HasChildren(key.describe(child.keyspace.name)),
            ),
            Some(event) if has_trigger(&child, &event)? => {
                let refusal = construct::<()>(format!(
                    "a cascade of foreign key {} that the router must run, because it would fire a trigger of {}, as MySQL's \
                     cascades do not; change those rows first, or drop the trigger",
                    key.name,
                    child.shown()
                ));
                forbid(&child, &filter, refusal.err().unwrap_or(Refusal::Confused))
            }
            Some(event) => {
                if event != Event::Delete
                    && parent.statement.catalog.isolation() == Isolation::ReadCommitted
                {
                    steps.push(WriteStep::new(wait_for(&child, &filter), false));
                }
                let values = copies.then(|| &lost[0].new[..]);
                let copied_from = copies.then(|| (parent.shown(), shown(parent, &lost[0].record)));
                StepKind::Cascade(Cascade {
                    copied_from,
                    ..cascade(&child, &event, values, &filter)?
                })
            }
        };
        steps.push(WriteStep::new(kind, false));
    }
    Ok(steps)
}

fn shown(table: &KeyedTable<'_, '_>, values: &[Vec<u8>]) -> String {
    let options = table.statement.options;
    let each = values
        .iter()
        .map(|it| match stored_literal(it, options, ColumnKind::Text) {
            Key::Text(text) => String::from_utf8_lossy(&text).into_owned(),
            _ => String::from_utf8_lossy(it).into_owned(),
        });
    Vec::from_iter(each).join("-")
}

fn has_trigger(table: &KeyedTable<'_, '_>, event: &Event) -> Result<bool, Refusal> {
    let mut triggers = table.details()?.triggers.iter();
    Ok(triggers.any(|it| it.event == event.word()))
}

fn children_of(child: &KeyedTable<'_, '_>, key: &ForeignKey, lost: &[LostValues]) -> Vec<u8> {
    let values = Vec::from_iter(lost.iter().map(|it| &it.old[..]));
    let sharding = child.entry.sharding_columns();
    let filter = condition(&key.columns, sharding, &values);
    let mut borrowed = child.entry.vindexes.iter().filter(|it| !it.is_owned);
    // A lookup that the parent owns has already lost these values. The planner does not route by a negated condition.
    if borrowed.any(|it| it.vindex.lookup().is_some()) {
        [b"NOT (NOT (", &filter[..], b"))"].concat()
    } else {
        filter
    }
}

/// A locking read of the matching rows, which waits for a child that is not committed yet.
fn locking(child: &KeyedTable<'_, '_>, item: &str, filter: &[u8], lock: &str) -> Query {
    let (select, lock) = (format!("SELECT {item} FROM "), format!(" FOR {lock}"));
    let sql = [
        select.as_bytes(),
        &child.path(),
        b" WHERE ",
        filter,
        lock.as_bytes(),
    ];
    Query::new(
        sql.concat(),
        vec![Item::Stored(item.to_owned(), Form::Number)],
    )
}

/// A step that fails if a row matches.
fn forbid(child: &KeyedTable<'_, '_>, filter: &[u8], refusal: Refusal) -> StepKind {
    let mut query = locking(child, "1", filter, "SHARE");
    query.rows_max = 0;
    StepKind::Forbid(Box::new((query, refusal)))
}

/// Below REPEATABLE READ, an UPDATE may pass over a new child whose transaction has let go of the parent, but has not yet
/// committed on this replica set.
fn wait_for(child: &KeyedTable<'_, '_>, filter: &[u8]) -> StepKind {
    StepKind::Lock(Box::new(locking(child, "COUNT(*)", filter, "UPDATE")))
}

/// The statement that deletes the children, or sets their key to `values`, or else to NULL.
fn cascade(
    child: &KeyedTable<'_, '_>,
    event: &Event,
    values: Option<&[Vec<u8>]>,
    filter: &[u8],
) -> Result<Cascade, Refusal> {
    let change = match event {
        Event::Update(columns) => {
            let set =
                |name: &str, value: &[u8]| [&quoted(name.as_bytes())[..], b" = ", value].concat();
            let new = columns.iter().enumerate();
            let new = new.map(|(at, it)| set(it, values.map_or(b"NULL", |all| &all[at])));
            // InnoDB's cascades leave ON UPDATE CURRENT_TIMESTAMP alone.
            let kept = child.columns()?.iter().filter(|it| {
                it.is_updated && !columns.iter().any(|name| name.eq_ignore_case(&it.name))
            });
            let kept = kept.map(|it| set(&it.name, &quoted(it.name.as_bytes())));
            let all = Vec::from_iter(new.chain(kept)).join(&b", "[..]);
            [b"UPDATE ", &child.path()[..], b" SET ", &all].concat()
        }
        _ => [b"DELETE FROM ", &child.path()[..]].concat(),
    };
    let mut sql = [&change[..], b" WHERE ", filter].concat();
    // A new value may equal the old one in the column's collation, so that a repetition would find the same rows.
    let is_read = changes_vindexes(child, event) || Duties::of(child, event)?.needs_rows();
    let mut pages = None;
    if values.is_none() && is_read {
        sql.extend(format!(" LIMIT {CASCADE_ROWS}").bytes());
        pages = Some(Box::new(ChildPages::new(child, change, filter)?));
    }
    Ok(Cascade {
        sql,
        pages,
        copied_from: None,
    })
}

impl ChildPages {
    fn new(child: &KeyedTable<'_, '_>, change: Vec<u8>, filter: &[u8]) -> Result<Self, Refusal> {
        let names = child.routed(identity::columns)?;
        let shards = child.keyspace.shards;
        let count = if child.entry.is_in_first_shard() {
            1
        } else {
            shards.len()
        };
        Ok(ChildPages {
            shards: shards[..count].to_vec(),
            table: child.name.clone(),
            identity: child.find(&names)?.into_iter().cloned().collect(),
            sharding: child.entry.sharding_columns().to_vec(),
            change,
            filter: filter.to_vec(),
        })
    }

    fn names(&self) -> Vec<String> {
        self.identity.iter().map(|it| it.name.clone()).collect()
    }

    /// For each shard, the query that locks its next children, and returns their keys. At most `rows_max` are returned.
    pub fn queries(&self) -> impl Iterator<Item = Query> {
        // A character has up to four bytes, which are written in hexadecimal.
        let characters =
            |it: &Column| it.size(0).unwrap_or(1_000) * usize::from(it.kind.is_string());
        let width: usize = self
            .identity
            .iter()
            .map(|it| VALUE_BYTES + 8 * characters(it))
            .sum();
        let (names, rows_max) = (self.names(), PAGE_BYTES / width);
        let limit = format!(" LIMIT {rows_max} FOR UPDATE");
        self.shards.iter().map(move |shard| {
            let sql = [
                b"SELECT ",
                &list(&names)[..],
                b" FROM ",
                &qualified(&shard.schema, &self.table),
                b" WHERE ",
                &self.filter,
                limit.as_bytes(),
            ];
            let part = Part::new(shard.set, shard.schema.clone(), sql.concat());
            let mut query = Query::of_parts(vec![part], Item::all(&self.identity, &names));
            query.rows_max = rows_max;
            query
        })
    }

    /// The statements that change the children with these keys.
    pub fn statements(&self, rows: &[KeyValues]) -> impl Iterator<Item = Vec<u8>> {
        let names = self.names();
        rows.chunks(KEYS_PER_STATEMENT).map(move |rows| {
            let keys = Vec::from_iter(rows.iter().map(Vec::as_slice));
            let keys = condition(&names, &self.sharding, &keys);
            // An earlier statement's cascades may have changed a row. IF() keeps MySQL from combining the two lists.
            [
                &self.change[..],
                b" WHERE ",
                &keys,
                b" AND IF(",
                &self.filter,
                b", 1, 0)",
            ]
            .concat()
        })
    }
}
