//! The schemas of a workflow, and where its old and new tables are before and after a switch.
//!
//! Tables that are not in use are parked in schemas of the workflow, under their own names. So their constraints keep
//! their names too, and a router with outdated routing finds no table to write to.

use vt_proto::workflow::{SCHEMA_PREFIX, Workflow};

use super::rename;
use super::table::{Name, joined};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Places {
    pub id: u64,
    /// The schemas in which applications use the old tables.
    pub old_homes: Vec<String>,
    /// The schemas in which applications use the new tables. For a schema change, the same as `old_homes`.
    pub new_homes: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The old tables are in use, and the new ones are parked.
    Old,
    /// The old tables are in use, and the new shards never have been. So the new tables can be in their final schemas
    /// already, and the first switch has fewer tables to rename.
    OldBesideShards,
    New,
}

impl Places {
    pub fn of(workflow: &Workflow, schemas: &[String]) -> Self {
        let shards = workflow.layout(true).map(|(ranges, _)| {
            Vec::from_iter(ranges.iter().map(|it| it.schema_name(&workflow.keyspace)))
        });
        Self {
            id: workflow.id,
            old_homes: schemas.to_vec(),
            new_homes: shards.unwrap_or_else(|| schemas.to_vec()),
        }
    }

    pub fn is_sharding(&self) -> bool {
        self.old_homes != self.new_homes
    }

    /// The name of the schema that holds the workflow's state tables.
    pub fn control(&self) -> String {
        format!("{SCHEMA_PREFIX}w{}", self.id)
    }

    pub fn own_table(&self, table: &str) -> Name {
        Name::new(&self.control(), table)
    }

    pub fn parked_old(&self) -> Vec<String> {
        let numbers = 0..self.old_homes.len();
        Vec::from_iter(numbers.map(|it| format!("{}$old{it}", self.control())))
    }

    pub fn parked_new(&self) -> Vec<String> {
        let numbers = 0..self.new_homes.len();
        Vec::from_iter(numbers.map(|it| format!("{}$new{it}", self.control())))
    }

    pub fn old_schemas(&self, side: Side) -> Vec<String> {
        match side {
            Side::New => self.parked_old(),
            Side::Old | Side::OldBesideShards => self.old_homes.clone(),
        }
    }

    pub fn new_schemas(&self, side: Side) -> Vec<String> {
        match side {
            Side::Old => self.parked_new(),
            Side::New | Side::OldBesideShards => self.new_homes.clone(),
        }
    }

    /// The schema of the link tables, which help to follow cascades.
    pub fn links(&self) -> String {
        format!("{}$links", self.control())
    }

    /// The RENAME TABLE that swaps the tables in use with the parked ones. `tables` has a list for each old and each new
    /// schema. `name_in_use` gives the name that a table has meanwhile where applications use it.
    pub fn switch(
        &self,
        side: Side,
        tables: [&[Vec<String>]; 2],
        name_in_use: impl Fn(&str) -> String,
    ) -> String {
        let after = if side == Side::New {
            Side::Old
        } else {
            Side::New
        };
        let moves = |from: Vec<String>, to: Vec<String>, is_new: bool| {
            let (leaves, mut each) = (is_new == (side == Side::New), Vec::new());
            for ((from, to), tables) in from.iter().zip(&to).zip(tables[usize::from(is_new)]) {
                for table in tables {
                    let mut names = [table.clone(), name_in_use(table)];
                    names.rotate_left(usize::from(leaves));
                    let (from, to) = (Name::new(from, &names[0]), Name::new(to, &names[1]));
                    each.extend((from != to).then(|| rename::clauses(&from, &to)));
                }
            }
            each
        };
        let mut all = [
            moves(self.old_schemas(side), self.old_schemas(after), false),
            moves(self.new_schemas(side), self.new_schemas(after), true),
        ];
        if side == Side::New {
            all.reverse();
        }
        format!("RENAME TABLE {}", joined(all.concat(), ", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cutover_renames_the_table_in_use_before_it_renames_the_replacement() {
        let places = |new_homes: &[&str]| Places {
            id: 1,
            old_homes: vec!["s".to_owned()],
            new_homes: Vec::from_iter(new_homes.iter().map(ToString::to_string)),
        };
        let tables = vec![vec!["t".to_owned()]; 2];
        for (homes, side, moves) in [
            (&["s"][..], Side::Old, "s.t TO old0.t, new0.t TO s.t"),
            (&["s"], Side::New, "s.t TO new0.t, old0.t TO s.t"),
            (&["a", "b"], Side::OldBesideShards, "s.t TO old0.t"),
            (
                &["a", "b"],
                Side::New,
                "a.t TO new0.t, b.t TO new1.t, old0.t TO s.t",
            ),
        ] {
            let sql = places(homes).switch(side, [&tables, &tables], str::to_owned);
            let short = sql.replace('`', "").replace("vitrail$w1$", "");
            assert_eq!(short, format!("RENAME TABLE {moves}"));
        }
    }
}
