//! Updates the vschema for RENAME TABLE. A new name without an entry gets a copy of the table's entry. A name that has
//! an entry keeps it, so the table that takes the name must match it. The old name also keeps its entry, as after DROP
//! TABLE, unless it owns lookup vindexes.

use vt_planner::ddl::Changes;
use vt_sql::splice::quoted;
use vt_vschema::{CompiledKeyspace, CompiledTable};

use super::{Inspector, is_refusal, refusal};
use crate::backend::Failure;

/// The ALTER VSCHEMA statements to run before and after DDL, so that no write goes to a wrong shard.
#[derive(Debug, Default)]
pub struct VschemaSteps {
    pub before: Vec<String>,
    pub after: Vec<String>,
    /// Run instead of `after` if no shard has changed anything.
    pub undo: Vec<String>,
    /// The tables that own lookups and are replaced by an empty table.
    pub emptied: Vec<Vec<u8>>,
    /// The lookup tables that a router has created, and that no vindex needs afterwards.
    pub unused_tables: Vec<String>,
    pub warnings: Vec<String>,
}

impl VschemaSteps {
    /// These steps, and then those for a RENAME in the same statement.
    pub fn and(self, later: Self) -> Self {
        VschemaSteps {
            before: [self.before, later.before].concat(),
            after: [self.after, later.after].concat(),
            undo: [later.undo, self.undo].concat(),
            unused_tables: self.unused_tables,
            warnings: [self.warnings, later.warnings].concat(),
            ..later
        }
    }
}

fn owns_lookups(entry: &CompiledTable) -> bool {
    entry.owned_lookups().next().is_some()
}

impl Inspector<'_> {
    pub async fn plan_renames(
        &self,
        changes: &Changes,
        vschema: &CompiledKeyspace,
    ) -> Result<VschemaSteps, Failure> {
        let mut renaming = VschemaSteps::default();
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
                        return Ok(VschemaSteps::default());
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
                    let fits = if self.has_several_shards() {
                        self.check_entry(&facts, own, entry).await
                    } else {
                        Ok(())
                    };
                    // A migration has rebuilt the table as a copy, which had no entry.
                    if own.is_none()
                        && fits.as_ref().is_err_and(is_refusal)
                        && self.is_vacated(changes, to, entry).await?
                    {
                        unshard(&mut renaming, changes, to);
                        continue;
                    }
                    fits?;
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
        renaming.before.sort_by_key(|it| it.starts_with(DROP_ENTRY));
        Ok(renaming)
    }

    /// Whether the name is free once the statement reaches it, and no lookup of a table that stays depends on its entry.
    async fn is_vacated(
        &self,
        changes: &Changes,
        name: &[u8],
        entry: &CompiledTable,
    ) -> Result<bool, Failure> {
        let is_renamed = changes.renames.iter().any(|it| it.0 == name);
        Ok(self.has_table(name).await? == [is_renamed; 2] && !(is_renamed && owns_lookups(entry)))
    }
}

const DROP_ENTRY: &str = "ALTER VSCHEMA DROP TABLE";

/// Drops the entry of a name that a table takes whose rows are all in the first shard.
fn unshard(steps: &mut VschemaSteps, changes: &Changes, name: &[u8]) {
    let shown = |it: &[u8]| String::from_utf8_lossy(&quoted(it)).into_owned();
    let table = shown(name);
    steps.before.push(format!("{DROP_ENTRY} {table}"));
    if let Some((_, old)) = changes.renames.iter().find(|it| it.0 == name) {
        steps.undo.insert(
            0,
            format!("ALTER VSCHEMA COPY TABLE {} TO {table}", shown(old)),
        );
    }
    steps.warnings.push(format!(
        "{table} is now whole in the first shard, like the table that took its name, and has lost its vschema entry; \
         `vtctl keyspace shard` spreads it again"
    ));
}
