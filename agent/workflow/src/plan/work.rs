//! What a workflow copies in its present direction, and what each row event asks of it.

use vt_wire::binlog::rows::Image;

use super::cascades::Cascade;
use super::flow::Flow;
use super::key::{RowKey, has_null};
use super::table::Name;
use super::ties::Ties;
use crate::error::Result;

/// The tables to copy in the current direction: old to new before a workflow's switch, new to old after it.
#[derive(Debug, Default)]
pub struct Plan {
    /// Those of link tables come first.
    pub flows: Vec<Flow>,
    /// For each entry of `flows`, the copy of the same table in the reverse direction.
    pub opposite: Vec<Flow>,
    pub cascades: Vec<Cascade>,
    pub ties: Ties,
    /// The tables that are not copied, but whose definitions must not change.
    pub related: Vec<Name>,
    /// For each schema, the tables that a switch moves. They include the lookup tables.
    pub old_tables: Vec<Vec<String>>,
    pub new_tables: Vec<Vec<String>>,
    /// After the switch of a schema change: the ALTER TABLE that has the effect of the way back, if there is one.
    pub reverse_statement: Option<String>,
}

/// What a key in a set of changed keys stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Changed {
    /// A row of this flow must be copied again.
    Row(usize),
    /// A row of this flow was deleted or replaced, so a new one must not inherit the values of its extra columns.
    Replaced(usize),
    /// The parent of this cascade had or has these values.
    Parent(usize),
}

/// A set of changed keys.
pub trait KeySet: Sized {
    fn empty(&self) -> Self;
    fn is_empty(&self) -> bool;
    fn add(&mut self, what: Changed, key: RowKey) -> Result<()>;
    fn append(&mut self, other: Self) -> Result<()>;
}

/// The flows and the cascades, by their positions, that read a table's row events.
#[derive(Clone, Debug, Default)]
pub struct Readers {
    pub flows: Vec<usize>,
    pub cascades: Vec<usize>,
}

/// A row before and after an event. An INSERT lacks the first, and a DELETE the second.
pub type RowChange<'a> = [Option<&'a Image<'a>>; 2];

fn changes_any(row: RowChange<'_>, mut positions: impl Iterator<Item = usize>) -> bool {
    match row {
        [Some(before), Some(after)] => positions.any(|at| before.get(at) != after.get(at)),
        _ => true,
    }
}

impl Plan {
    /// Adds the keys that must be copied again, or followed, because of one changed row.
    pub fn note(
        &self,
        readers: &Readers,
        row: RowChange<'_>,
        keys: &mut impl KeySet,
    ) -> Result<()> {
        for &number in &readers.flows {
            let flow = &self.flows[number];
            if flow
                .link
                .as_ref()
                .is_some_and(|it| !changes_any(row, it.positions.iter().copied()))
            {
                continue;
            }
            let images = row.into_iter().flatten();
            let found = images.map(|it| flow.source_key.of_image(it, flow.utc_offset()));
            let found: Vec<RowKey> = found.collect::<std::result::Result<_, _>>()?;
            let stays = matches!(&found[..], [before, after] if before == after);
            if flow.saves_extra() && flow.link.is_none() && !stays {
                keys.add(Changed::Replaced(number), found[0].clone())?;
            }
            found
                .into_iter()
                .try_for_each(|it| keys.add(Changed::Row(number), it))?;
        }
        for &number in &readers.cascades {
            let cascade = &self.cascades[number];
            let matters = match row {
                [None, _] => cascade.link.is_some(),
                [_, None] => cascade.on_delete,
                _ => cascade.on_update || cascade.link.is_some(),
            };
            if matters && changes_any(row, cascade.values.columns.iter().map(|it| it.position)) {
                for image in row.into_iter().flatten() {
                    let values = cascade.values.of_image(image, 0)?;
                    if !has_null(&values) {
                        keys.add(Changed::Parent(number), values)?;
                    }
                }
            }
        }
        Ok(())
    }
}
