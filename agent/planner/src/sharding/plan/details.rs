//! The queries that read a table's [`Details`]: its view definition, its triggers, and which shards have rows.

use vt_sql::{splice::qualified, value::hex};

use super::Part;
use crate::sharding::catalog::Shard;
use crate::sharding::catalog::details::{Details, NEUTRAL_SCHEMA, View};

impl Details {
    /// One query per replica set. Together they return the indexes of the shards in which the table has rows.
    pub fn filled_shards(shards: &[Shard], from: usize, table: &[u8]) -> Vec<Part> {
        let mut parts: Vec<Part> = Vec::new();
        for (index, shard) in shards.iter().enumerate().skip(from) {
            let head = format!("(SELECT {index} FROM ");
            let branch = [
                head.as_bytes(),
                &qualified(&shard.schema, table),
                b" LIMIT 1)",
            ]
            .concat();
            match parts.iter_mut().find(|it| it.set == shard.set) {
                Some(part) => part.text.unite(&branch.into()),
                None => parts.push(Part::new(shard.set, NEUTRAL_SCHEMA.to_owned(), branch)),
            }
        }
        parts
    }

    /// The query for the body, the event and the name of each trigger of the table.
    pub fn triggers(shard: &Shard, table: &[u8]) -> Part {
        let sql = format!(
            "SELECT action_statement, event_manipulation, trigger_name FROM information_schema.triggers WHERE event_object_schema = 0x{} AND event_object_table = 0x{}",
            hex(shard.schema.as_bytes()),
            hex(table)
        );
        Part::new(shard.set, NEUTRAL_SCHEMA.to_owned(), sql)
    }
}

impl View {
    /// The SHOW CREATE VIEW query. [`View::read`] parses the second column of its result.
    pub fn query(shard: &Shard, name: &[u8]) -> Part {
        let sql = [b"SHOW CREATE VIEW ", &qualified(&shard.schema, name)[..]].concat();
        Part::new(shard.set, NEUTRAL_SCHEMA.to_owned(), sql)
    }
}
