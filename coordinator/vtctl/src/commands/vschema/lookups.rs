//! `vtctl vschema check-lookups`: finds the lookup vindexes of a keyspace and their tables, and reports on each.

use anyhow::Context as _;
use vt_planner::sharding::{CheckedTable, Column, LookupCheck};
use vt_vschema::{CompiledKeyspace, Keyspace};

use self::{report::Report, scan::Scan};
use vt_sql::splice::quoted_name;

use super::tables::TableReader;
use crate::{
    client::Client,
    failure::{Failure, Kind},
    global::Global,
    keyspace_argument::KeyspaceArgument,
    local::login::Login,
    login::{self, LoginArguments},
    output,
    views::keyspace::Vschema,
};

mod report;
mod scan;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  vtctl vschema check-lookups shop\n  vtctl vschema check-lookups shop --vindex by_name --repair"
)]
pub struct Arguments {
    #[command(flatten)]
    keyspace: KeyspaceArgument,
    /// Only this vindex [default: all lookups that have an owner]
    #[arg(long, value_name = "NAME")]
    vindex: Option<String>,
    /// Add missing entries, correct wrong ones and delete orphans; the owner's rows are never changed
    #[arg(long)]
    repair: bool,
    /// A router, as host:port [default: the one in the option file]
    #[arg(long, value_name = "ADDRESS")]
    router: Option<String>,
    #[command(flatten)]
    login: LoginArguments,
}

/// A keyspace's vschema and shard ranges, which together determine the shard of each row.
#[derive(PartialEq)]
struct Layout {
    keyspace: String,
    vschema: Vschema,
    ranges: Vec<String>,
}

impl Layout {
    async fn read(
        client: &mut Client,
        reader: &mut TableReader,
        keyspace: &str,
    ) -> anyhow::Result<Self> {
        let (shards, prefix) = (
            reader.texts("SHOW VITESS_SHARDS").await?,
            format!("{keyspace}/"),
        );
        let ranges = shards.iter().filter_map(|[it]| it.strip_prefix(&prefix));
        Ok(Self {
            keyspace: keyspace.to_owned(),
            ranges: ranges.map(str::to_owned).collect(),
            vschema: super::fetch(client, keyspace.to_owned()).await?,
        })
    }

    fn compile(&self) -> anyhow::Result<CompiledKeyspace> {
        let compiled = Keyspace::parse(&serde_json::to_string(&self.vschema)?)
            .and_then(|it| it.document.compile());
        compiled.ok().with_context(|| {
            format!(
                "cannot read the vschema of {}; use the vtctl of the cluster's release",
                self.keyspace
            )
        })
    }

    async fn table(&self, login: &Login, table: &str) -> anyhow::Result<CheckedTable> {
        let mut reader = TableReader::open(login, &self.keyspace).await?;
        let columns = reader
            .rows(&format!("SHOW FULL COLUMNS FROM {}", quoted_name(table)))
            .await?;
        // SHOW INDEX lists the primary key first, so it is preferred as the key that identifies rows.
        let parts = reader
            .texts::<10>(&format!("SHOW INDEX FROM {}", quoted_name(table)))
            .await?;
        let identifies = |[_, non_unique, _, _, column, .., nullable]: &[String; 10]| {
            non_unique == "0" && !column.is_empty() && nullable.is_empty()
        };
        let key = parts
            .chunk_by(|one, other| one[2] == other[2])
            .find(|it| it.iter().all(identifies));
        let key = key.ok_or_else(|| {
            Failure::new(
                Kind::Refused,
                format!("table {table} has no primary key, so it cannot be read in pages"),
            )
            .next("add one, or choose another lookup with --vindex")
        })?;
        let is_sharded = self.ranges.len() > 1
            && self
                .compile()?
                .table(table.as_bytes())
                .is_some_and(|it| it.primary().is_some());
        Ok(CheckedTable {
            keyspace: self.keyspace.clone(),
            name: table.to_owned(),
            columns: columns.into_iter().filter_map(Column::of_shown).collect(),
            key: key.iter().map(|it| it[4].clone()).collect(),
            ranges: if is_sharded {
                self.ranges.clone()
            } else {
                Vec::new()
            },
        })
    }
}

pub async fn run(arguments: Arguments, global: &Global) -> anyhow::Result<()> {
    let keyspace = arguments.keyspace.name()?;
    let login = login::login(&arguments.login, arguments.router.as_deref(), global)?;
    let (mut client, mut reader) = (
        global.client()?,
        TableReader::open(&login, &keyspace).await?,
    );
    let layout = Layout::read(&mut client, &mut reader, &keyspace).await?;
    let (vschema, mut reports) = (layout.compile()?, Vec::new());
    for (owner, entry) in vschema.tables() {
        let owner = String::from_utf8_lossy(owner);
        let chosen = entry.owned_lookups().filter(|it| {
            arguments
                .vindex
                .as_ref()
                .is_none_or(|name| *name == it.0.name)
        });
        for (vindex, lookup) in chosen {
            let checked = async {
                let home = Layout::read(
                    &mut client,
                    &mut reader,
                    lookup.keyspace().unwrap_or(&keyspace),
                )
                .await?;
                let tables = [
                    layout.table(&login, &owner).await?,
                    home.table(&login, lookup.table_name()).await?,
                ];
                let scan = Scan {
                    check: LookupCheck::new(&entry.vindexes[0], vindex, tables)?,
                    layout: &layout,
                    client: &mut client,
                    reader: &mut reader,
                    repairs: arguments.repair,
                    report: Report::new(&vindex.name, &owner),
                };
                scan.run().await
            };
            reports.push(
                checked
                    .await
                    .with_context(|| format!("cannot check lookup {}", vindex.name))?,
            );
        }
    }
    if let Some(name) = arguments.vindex.filter(|_| reports.is_empty()) {
        let failure = Failure::new(
            Kind::NotFound,
            format!("no table of {keyspace} owns a lookup vindex '{name}'"),
        );
        return Err(failure
            .next(format!("vtctl vschema show {keyspace}"))
            .into());
    }
    output::print(global.output, &reports, |it| report::text(it))?;
    Ok(report::verdict(&reports, arguments.repair)?)
}
