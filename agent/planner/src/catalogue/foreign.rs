//! Checks foreign keys in a sharded keyspace. MySQL enforces them only within one shard, so parent and child row must
//! be in the same shard: the key must include the sharding columns, or the parent must be a reference table.

use vt_sql::{LexOptions, cursor::Cursor, ddl::Words, keyword::Keyword};
use vt_vschema::{CompiledKeyspace, CompiledTable, ForeignKeyMode, TableKind};

use crate::sharding::Refusal;

/// `FOREIGN KEY (columns) REFERENCES parent (parent_columns)`, or a column with REFERENCES behind it.
struct ForeignKey {
    columns: Vec<Vec<u8>>,
    parent: Vec<u8>,
    parent_columns: Vec<Vec<u8>>,
}

/// Refuses the foreign keys of a table whose rows may lie apart from those that they refer to.
pub fn check(text: &Words<'_>, child: &[u8], vschema: &CompiledKeyspace) -> Result<(), Refusal> {
    for at in 0..text.items.len() {
        if text.items[at].keyword != Keyword::References {
            continue;
        }
        let key = ForeignKey::read(text, at);
        if let Err(reason) = judge(&key, child, vschema) {
            let name = |name: &[u8]| String::from_utf8_lossy(name).into_owned();
            let (child, parent) = (name(child), name(&key.parent));
            let what = format!("the foreign key from {child} to {parent}: {reason}");
            return Err(Refusal::Construct(what));
        }
    }
    Ok(())
}

/// The same for a part of a table's definition.
pub fn check_foreign_keys(
    sql: &str,
    child: &str,
    vschema: &CompiledKeyspace,
) -> Result<(), String> {
    let sql = sql.as_bytes();
    let items = Vec::from_iter(Cursor::new(sql, 0, &LexOptions::default()));
    match check(&Words { sql, items: &items }, child.as_bytes(), vschema) {
        Err(Refusal::Construct(what)) => Err(what),
        other => other.map_err(|refusal| refusal.to_string()),
    }
}

fn judge(key: &ForeignKey, child: &[u8], vschema: &CompiledKeyspace) -> Result<(), &'static str> {
    if vschema.foreign_key_mode == ForeignKeyMode::Disallow {
        return Err(
            "the vschema's foreign_key_mode is `disallow`; set it to `unmanaged`, or remove the foreign key",
        );
    }
    let (Some(child), Some(parent)) = (vschema.table(child), vschema.table(&key.parent)) else {
        // Migrations make tables before a vschema names them. Should their rows lie apart then, the server refuses those rows.
        return Ok(());
    };
    match share_shard(key, child, parent) {
        true => Ok(()),
        false => Err(
            "parent and child row may be in different shards; shard both tables by the key's columns with the same vindex, or make the parent a reference table",
        ),
    }
}

fn share_shard(key: &ForeignKey, child: &CompiledTable, parent: &CompiledTable) -> bool {
    if matches!(parent.kind, TableKind::Reference { .. }) {
        return true;
    }
    if child.pinned.is_some() || parent.pinned.is_some() {
        return child.pinned == parent.pinned;
    }
    let (Some(ours), Some(theirs)) = (child.primary(), parent.primary()) else {
        return false;
    };
    let is_part = |(column, of_parent): (&String, &String)| {
        let mut pairs = key.columns.iter().zip(&key.parent_columns);
        pairs.any(|(one, other)| {
            one.eq_ignore_ascii_case(column.as_bytes())
                && other.eq_ignore_ascii_case(of_parent.as_bytes())
        })
    };
    ours.vindex == theirs.vindex
        && ours.columns.len() == theirs.columns.len()
        && ours.columns.iter().zip(&theirs.columns).all(is_part)
}

impl ForeignKey {
    /// `at` is the word REFERENCES.
    fn read(text: &Words<'_>, at: usize) -> Self {
        let parent = match text.symbol(at + 2) {
            b'.' => at + 3,
            _ => at + 1,
        };
        ForeignKey {
            columns: columns_before(text, at),
            parent: text.name(parent),
            parent_columns: list(text, parent + 1),
        }
    }
}

/// `(a, b)`
fn list(text: &Words<'_>, open: usize) -> Vec<Vec<u8>> {
    if text.symbol(open) != b'(' {
        return Vec::new();
    }
    let names = (open + 1..text.items.len()).take_while(|at| text.symbol(*at) != b')');
    names
        .filter(|at| text.items[*at].kind.is_name())
        .map(|at| text.name(at))
        .collect()
}

/// The columns of the key that refers to others.
fn columns_before(text: &Words<'_>, references: usize) -> Vec<Vec<u8>> {
    let mut depth = 0_usize;
    let mut at = references;
    // Back to where this part of the definition begins.
    while at > 0 {
        match text.symbol(at - 1) {
            b')' => depth += 1,
            b'(' | b',' if depth == 0 => break,
            b'(' => depth -= 1,
            _ if depth == 0
                && ["add", "modify", "change"]
                    .iter()
                    .any(|it| text.is(at - 1, it)) =>
            {
                break;
            }
            _ => {}
        }
        at -= 1;
    }
    let part = at..references;
    if let Some(foreign) = part
        .clone()
        .find(|at| text.is(*at, "foreign") && text.is(at + 1, "key"))
    {
        let open = (foreign..references).find(|at| text.symbol(*at) == b'(');
        return open.map_or(Vec::new(), |open| list(text, open));
    }
    let is_column = |at: &usize| text.items[*at].kind.is_name() && !text.is(*at, "column");
    let column = part.clone().find(is_column);
    // CHANGE has the old name first.
    let is_changed = at > 0 && text.is(at - 1, "change");
    let column = column.map(|at| at + usize::from(is_changed));
    column.map_or(Vec::new(), |at| vec![text.name(at)])
}
