//! `vtctl vschema check-lookups`: finds the lookup vindexes of a keyspace and their tables, and reports on each.

use anyhow::Context as _;
use vt_planner::sharding::{CheckedTable, LookupCheck};

use self::{report::Report, scan::Scan};

use super::{layout::Layout, tables::TableReader};
use crate::{
    failure::{Failure, Kind},
    global::Global,
    keyspace_argument::KeyspaceArgument,
    login::{self, LoginArguments},
    output,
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
                    with_key(layout.table(&login, &owner).await?)?,
                    with_key(home.table(&login, lookup.table_name()).await?)?,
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

fn with_key(table: CheckedTable) -> Result<CheckedTable, Failure> {
    if !table.key.is_empty() {
        return Ok(table);
    }
    let message = format!(
        "table {} has no primary key, so it cannot be read in pages",
        table.name
    );
    Err(Failure::new(Kind::Refused, message)
        .next("add one, or choose another lookup with --vindex"))
}
