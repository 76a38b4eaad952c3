//! `vtctl vschema check-references`: compares the copies of each reference table, and makes them equal to one of them.

use anyhow::Context as _;
use serde::Serialize;
use vt_vschema::TableKind;

use self::{rows::Copies, scan::Scan};
use super::{layout::Layout, tables::TableReader};
use crate::{
    failure::{Failure, Kind},
    global::Global,
    keyspace_argument::KeyspaceArgument,
    login::{self, LoginArguments},
    output::{self, table},
};

mod rows;
mod scan;

/// The most rows that are named for each copy.
const EXAMPLES_MAX: usize = 5;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  vtctl vschema check-references shop\n  vtctl vschema check-references shop --table rate --repair-from -40"
)]
pub struct Arguments {
    #[command(flatten)]
    keyspace: KeyspaceArgument,
    /// Only this table [default: all reference tables]
    #[arg(long, value_name = "NAME")]
    table: Option<String>,
    /// Make the other copies equal to the one in this shard; rows that only they have are deleted
    #[arg(long, value_name = "SHARD", allow_hyphen_values = true)]
    repair_from: Option<String>,
    /// A router, as host:port [default: the one in the option file]
    #[arg(long, value_name = "ADDRESS")]
    router: Option<String>,
    #[command(flatten)]
    login: LoginArguments,
}

#[derive(Debug, Serialize)]
struct Report {
    table: String,
    /// The shard whose copy the others were compared with.
    model: String,
    rows: u64,
    repaired: bool,
    differences: Vec<Difference>,
}

/// How one copy differs from the model.
#[derive(Debug, Default, Serialize)]
struct Difference {
    shard: String,
    missing: usize,
    extra: usize,
    changed: usize,
    /// The keys of some of those rows.
    examples: Vec<String>,
}

pub async fn run(arguments: Arguments, global: &Global) -> anyhow::Result<()> {
    let keyspace = arguments.keyspace.name()?;
    let login = login::login(&arguments.login, arguments.router.as_deref(), global)?;
    let (mut client, mut reader) = (
        global.client()?,
        TableReader::open(&login, &keyspace).await?,
    );
    let layout = Layout::read(&mut client, &mut reader, &keyspace).await?;
    let model = model(&layout, arguments.repair_from.as_deref())?;
    let (vschema, mut reports) = (layout.compile()?, Vec::new());
    let stored = reader.texts::<1>("SHOW TABLES").await?;
    for [name] in &stored {
        let entry = vschema.table(name.as_bytes());
        let is_copied = entry.is_some_and(|it| {
            matches!(it.kind, TableKind::Reference { source: None }) && it.pinned.is_none()
        });
        if !is_copied || arguments.table.as_ref().is_some_and(|it| it != name) {
            continue;
        }
        let checked = async {
            let scan = Scan {
                copies: Copies::of(&keyspace, layout.table(&login, name).await?)?,
                session: TableReader::open(&login, &keyspace).await?,
                layout: &layout,
                model,
            };
            let repairs = arguments.repair_from.is_some();
            scan.run(repairs.then_some((&mut client, &mut reader)))
                .await
        };
        let checked = checked.await;
        reports.push(checked.with_context(|| format!("cannot check table {name}"))?);
    }
    if let Some(name) = arguments.table.filter(|_| reports.is_empty()) {
        let message = format!("{keyspace} has no reference table '{name}' with copies");
        let failure = Failure::new(Kind::NotFound, message);
        return Err(failure
            .next(format!("vtctl vschema show {keyspace}"))
            .into());
    }
    output::print(global.output, &reports, |it| text(it))?;
    match reports
        .iter()
        .find(|it| !it.differences.is_empty() && !it.repaired)
    {
        Some(Report { table, .. }) => {
            let next = format!(
                "look at the rows in each shard, then: vtctl vschema check-references {keyspace} --table {table} --repair-from SHARD"
            );
            let failure = Failure::new(Kind::Failed, "the copies of a reference table differ");
            Err(failure.next(next).into())
        }
        None => Ok(()),
    }
}

/// The index of the shard whose copy counts as right.
fn model(layout: &Layout, named: Option<&str>) -> Result<usize, Failure> {
    let Some(named) = named else {
        return Ok(0);
    };
    let prefix = format!("{}/", layout.keyspace);
    let range = named.strip_prefix(&prefix).unwrap_or(named);
    layout
        .ranges
        .iter()
        .position(|it| it == range)
        .ok_or_else(|| {
            let message = format!("{} has no shard '{range}'", layout.keyspace);
            let next = format!("name one of {}", layout.ranges.join(", "));
            Failure::new(Kind::NotFound, message).next(next)
        })
}

fn text(reports: &[Report]) -> String {
    if reports.is_empty() {
        return "this keyspace has no reference table with copies".to_owned();
    }
    let tables = reports.iter().map(|it| {
        let copies = match (it.differences.len(), it.repaired) {
            (0, _) => "equal".to_owned(),
            (count, true) => format!("{count} repaired from {}", it.model),
            (count, false) => format!("{count} unlike that in {}", it.model),
        };
        [it.table.clone(), it.rows.to_string(), copies]
    });
    let tables = table(["TABLE", "ROWS", "COPIES"], tables);
    let differences = Vec::from_iter(reports.iter().flat_map(|report| {
        report.differences.iter().map(|it| {
            let [missing, extra, changed] =
                [it.missing, it.extra, it.changed].map(|it| it.to_string());
            let (table, shard) = (report.table.clone(), it.shard.clone());
            [
                table,
                shard,
                missing,
                extra,
                changed,
                it.examples.join("; "),
            ]
        })
    }));
    if differences.is_empty() {
        return tables;
    }
    let titles = ["TABLE", "SHARD", "MISSING", "EXTRA", "CHANGED", "EXAMPLES"];
    format!("{tables}\n\n{}", table(titles, differences))
}
