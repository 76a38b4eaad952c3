//! Updates the vschema for RENAME TABLE. A new name without an entry gets a copy of the table's entry. A name that has
//! an entry keeps it, so the table that takes the name must match it. The old name also keeps its entry, as after DROP
//! TABLE, unless it owns lookup vindexes.

use vt_planner::ddl::Changes;
use vt_sql::splice::quoted;
use vt_vschema::{CompiledKeyspace, CompiledTable};

use super::{Inspector, refusal};
use crate::backend::Failure;

/// The ALTER VSCHEMA statements to run before and after RENAME TABLE, so that no write goes to a wrong shard.
#[derive(Debug, Default)]
pub struct Renaming {
    pub before: Vec<String>,
    pub after: Vec<String>,
    /// Run instead of `after` if no shard has renamed anything.
    pub undo: Vec<String>,
    /// The tables that own lookups and are replaced by an empty table.
    pub emptied: Vec<Vec<u8>>,
}

fn owns_lookups(entry: &CompiledTable) -> bool {
    entry.owned_lookups().next().is_some()
}

impl Inspector<'_> {
    pub async fn plan_renames(
        &self,
        changes: &Changes,
        vschema: &CompiledKeyspace,
    ) -> Result<Renaming, Failure> {
        let mut renaming = Renaming::default();
        for (from, to) in &changes.renames {
            let (own, taken) = (vschema.table(from), vschema.table(to));
            let [old, new] = [from, to].map(|it| String::from_utf8_lossy(&quoted(it)).into_owned());
            let is_replaced = changes.renames.iter().any(|it| it.1 == *from);
            let passes_lookups = own.is_some_and(owns_lookups) && !is_replaced;
            let names = |entry: Option<&CompiledTable>| {
                entry.map(|it| Vec::from_iter(it.vindexes.iter().map(|it| it.name.clone())))
            };
            match taken {
                None if own.is_none() => {}
                None => {
                    // Check whether a table already has the new name: the new vschema entry would apply to it too.
                    let present = self.facts(to).await?;
                    if !present.columns.is_empty() && changes.renames.iter().all(|it| it.0 != *to) {
                        // The new name is taken, so MySQL will refuse the whole RENAME.
                        return Ok(Renaming::default());
                    } else if !present.filled_shards.is_empty() && self.has_several_shards() {
                        return Err(refusal(format!(
                            "{new} is not sharded, and cannot be swapped with the sharded table {old} in one statement; rename them one after the other"
                        )));
                    }
                    let lookups = if is_replaced { " WITHOUT LOOKUPS" } else { "" };
                    renaming
                        .before
                        .push(format!("ALTER VSCHEMA COPY TABLE {old} TO {new}{lookups}"));
                    renaming
                        .undo
                        .push(format!("ALTER VSCHEMA DROP TABLE {new}"));
                }
                // An earlier attempt at this RENAME has already copied the vschema entry.
                Some(_) if passes_lookups && names(own) == names(taken) => {}
                Some(_) if passes_lookups => {
                    return Err(refusal(format!(
                        "{old} owns lookup vindexes, and the vschema has another entry for {new}; first run: ALTER VSCHEMA DROP TABLE {new}"
                    )));
                }
                Some(entry) => {
                    let facts = self.facts(from).await?;
                    if self.has_several_shards() {
                        self.check_entry(vschema, &facts, own, entry).await?;
                    }
                    if owns_lookups(entry) && facts.is_table() && facts.filled_shards.is_empty() {
                        renaming.emptied.push(to.clone());
                    }
                }
            }
            if passes_lookups {
                renaming
                    .after
                    .push(format!("ALTER VSCHEMA RENAME TABLE {old} TO {new}"));
            }
        }
        Ok(renaming)
    }
}
