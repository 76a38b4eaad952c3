//! Measures the size and load of each schema, from statistics that MySQL keeps anyway.

use std::{collections::BTreeMap, time::Instant};

use vt_backup::Server;
use vt_proto::wire::ShardUsage;

use super::control::SETTINGS;
use crate::error::Result;
use crate::frame::session::{Session, number};

pub async fn sizes(session: &mut Session) -> Result<Vec<ShardUsage>> {
    let sql = "SELECT database_name, SUM(n_rows), SUM(clustered_index_size + sum_of_other_index_sizes) * @@innodb_page_size \
         FROM mysql.innodb_table_stats GROUP BY 1";
    let usage = |[schema, rows, bytes]: [String; 3]| ShardUsage {
        schema,
        rows: number(&rows),
        bytes: number(&bytes),
        ..ShardUsage::default()
    };
    Ok(session.texts(sql).await?.into_iter().map(usage).collect())
}

/// Measures schemas, and remembers the counters of its last measurement to compute rates.
#[derive(Default)]
pub struct Meter {
    last: Option<(Instant, BTreeMap<String, [u64; 2]>)>,
}

impl Meter {
    /// Returns the size and load of each schema. The first call returns no rates.
    pub async fn measure(
        &mut self,
        server: &Server,
        schemas: &[String],
    ) -> Result<Vec<ShardUsage>> {
        let mut session = Session::with_settings(server, SETTINGS).await?;
        let (sizes, case) = (sizes(&mut session).await?, session.name_case().await?);
        let sql = "SELECT object_schema, SUM(count_read), SUM(count_write) \
             FROM performance_schema.table_io_waits_summary_by_table GROUP BY 1";
        let rows = session.texts(sql).await?.into_iter();
        let counts = BTreeMap::from_iter(
            rows.map(|[schema, read, written]| (schema, [number(&read), number(&written)])),
        );
        let rate = |schema: &String, which: usize| {
            let ((at, before), schema) = (self.last.as_ref()?, &case.key(schema));
            let count = counts.get(schema)?[which]
                .saturating_sub(before.get(schema).map_or(0, |it| it[which]));
            (count * 1_000).checked_div(at.elapsed().as_millis() as u64)
        };
        let usage = |schema: &String| ShardUsage {
            schema: schema.clone(),
            rows_read_per_s: rate(schema, 0).unwrap_or(0),
            rows_written_per_s: rate(schema, 1).unwrap_or(0),
            ..sizes
                .iter()
                .find(|it| case.same(&it.schema, schema))
                .cloned()
                .unwrap_or_default()
        };
        let all = schemas.iter().map(usage).collect();
        self.last = Some((Instant::now(), counts));
        Ok(all)
    }
}
