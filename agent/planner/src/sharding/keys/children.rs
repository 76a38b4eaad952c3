//! What a foreign key does after its parent rows are deleted or changed: it cascades, or fails if there are children.

use vt_sql::{
    IgnoreCase,
    ddl::OnChange,
    splice::quoted,
    value::{Form, is_null},
};

use super::duties::{Duties, Event, changes_vindexes};
use super::related::KeyedTable;
use crate::sharding::catalog::keys::ForeignKey;
use crate::sharding::limits::KEYS_PER_STATEMENT;
use crate::sharding::plan::key_steps::{Cascade, KeyValues};
use crate::sharding::plan::query::{Item, Query};
use crate::sharding::plan::{StepKind, WriteStep};
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::table::identity::condition;

/// The most children whose keys the router holds at each level of a cascade.
const CASCADE_ROWS: u64 = 5_000;

/// The referenced values of a parent row that the write removes.
pub struct LostValues {
    pub old: KeyValues,
    /// The values that replace them. Empty if the row is deleted.
    pub new: KeyValues,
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
                let values = copies.then(|| &lost[0].new[..]);
                StepKind::Cascade(cascade(&child, &event, values, &filter)?)
            }
        };
        steps.push(WriteStep::new(kind, false));
    }
    Ok(steps)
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

/// A step that fails if a row matches. It is a locking read, which waits for a child that is not committed yet.
fn forbid(child: &KeyedTable<'_, '_>, filter: &[u8], refusal: Refusal) -> StepKind {
    let sql = [
        b"SELECT 1 FROM ",
        &child.path()[..],
        b" WHERE ",
        filter,
        b" FOR SHARE",
    ];
    let mut query = Query::new(
        sql.concat(),
        vec![Item::Stored("1".to_owned(), Form::Number)],
    );
    query.rows_max = 0;
    StepKind::Forbid(Box::new((query, refusal)))
}

/// The statement that deletes the children, or sets their key to `values`, or else to NULL.
fn cascade(
    child: &KeyedTable<'_, '_>,
    event: &Event,
    values: Option<&[Vec<u8>]>,
    filter: &[u8],
) -> Result<Cascade, Refusal> {
    let mut sql = match event {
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
    sql.extend([b" WHERE ", filter].concat());
    // A new value may equal the old one in the column's collation, so that a repetition would find the same rows.
    let is_read = changes_vindexes(child, event) || Duties::of(child, event)?.needs_rows();
    let limit = (values.is_none() && is_read).then_some(CASCADE_ROWS);
    sql.extend(
        limit
            .map(|it| format!(" LIMIT {it}"))
            .unwrap_or_default()
            .bytes(),
    );
    Ok(Cascade { sql, limit })
}
