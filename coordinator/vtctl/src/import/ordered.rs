//! Runs a dump statement by statement in one session, as the `mysql` client would. Nothing is retried: user variables
//! and open transactions end with the session, and a statement whose outcome is unknown may have run.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail};
use tokio::sync::mpsc;
use vt_sql::ddl::ObjectKind;

use super::{Import, Link, exists, fit, link};
use crate::{
    dump::{Definition, Effect, Item, Settings, Severity, quoted},
    failure::{Failure, Kind},
    progress::Progress,
};

const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// The maximum number of statements whose first warning is listed.
const WARNINGS_MAX: usize = 20;

impl Import<'_> {
    pub(super) async fn run_in_order(&mut self) -> anyhow::Result<()> {
        if let Err(error) = self.replay().await {
            let kind = error
                .downcast_ref::<Failure>()
                .map_or(Kind::Failed, |it| it.kind);
            let next = "an import that runs in order cannot resume: fix the cause, drop the tables that it created, and run the command again";
            return Err(Failure::new(kind, format!("{error:#}")).next(next).into());
        }
        self.count_rows().await
    }

    async fn replay(&mut self) -> anyhow::Result<()> {
        let (sender, mut items) = mpsc::channel(1);
        let (dump, case) = (Arc::clone(&self.dump), self.present.name_case);
        std::thread::spawn(move || {
            let mut send =
                |item: Item, place: String| sender.blocking_send(Ok(Some((item, place)))).is_ok();
            let read = dump.replay(case, &mut send);
            sender.blocking_send(read.map(|()| None)).is_ok()
        });
        let mut session = self.link.in_keyspace(&self.dump.keyspace);
        let (mut progress, mut looked, mut warned) = (Progress::quietly(), None::<Instant>, 0);
        loop {
            let received: anyhow::Result<Option<(Item, String)>> = items
                .recv()
                .await
                .context("the reader of the dump ended early")?;
            let Some((item, place)) = received? else {
                return Ok(());
            };
            if looked.is_none_or(|it| it.elapsed() > LOOK_INTERVAL) {
                while let Some(alias) = self.replicas.late().await {
                    progress.count(&format!("waiting for {alias} to catch up"));
                    tokio::time::sleep(LOOK_INTERVAL).await;
                }
                progress.count(&place);
                looked = Some(Instant::now());
            }
            let warning = match item {
                Item::Definition(definition) => self
                    .define_in(&mut session, &definition)
                    .await
                    .map(|()| None),
                Item::Rows(rows) if self.survey.filled_by_router.contains(&rows.table) => continue,
                Item::Rows(rows) => {
                    let (settings, is_kept) =
                        (rows.settings.in_order(), self.present.has_kept(&rows.table));
                    let sent = session.send(&settings, &rows.insert()).await;
                    sent.with_context(|| place.clone())?;
                    session.check_values(&settings, &rows.table, is_kept).await
                }
                Item::Step(step) => {
                    let writes = matches!(step.effect, Effect::Insert(_) | Effect::Change);
                    let asks = writes && warned < WARNINGS_MAX;
                    run(&mut session, &step.settings.in_order(), &step.sql, asks).await
                }
                _ => bail!("{place}: this is not a statement"),
            };
            let warning = warning.with_context(|| place.clone())?;
            if let Some(warning) = warning.filter(|_| warned < WARNINGS_MAX) {
                warned += 1;
                self.survey
                    .remark(Severity::Different, format!("{place}: {warning}"));
            }
        }
    }

    async fn define_in(
        &mut self,
        session: &mut Link,
        definition: &Definition,
    ) -> anyhow::Result<()> {
        // Skip a definition that a router would refuse: the import's report already lists it.
        if fit::refusal(definition, &self.dump.keyspace, self.vschema.as_ref()).is_some() {
            return Ok(());
        }
        let what = format!("{} {}", definition.thing.word(), definition.name);
        let settings = definition.settings.in_order();
        let Err(error) = session.send_in_session(&settings, &definition.sql).await else {
            return Ok(());
        };
        // An "already exists" error from ALTER TABLE is tolerated only if the table existed before the import.
        let may_exist = definition.thing != ObjectKind::Index
            || self.present.tables.contains_key(&definition.table);
        if may_exist && exists(definition, &error) {
            self.survey
                .remark(Severity::Different, fit::skipped(definition, &error));
        } else if link::is_refusal(&error) && definition.thing > ObjectKind::Index {
            self.survey
                .remark(Severity::LeftOut, format!("{what}: {error:#}"));
        } else {
            return Err(error.context(what));
        }
        Ok(())
    }

    /// Counts the rows of the imported tables, because the final counts cannot be derived from the dump's INSERTs.
    async fn count_rows(&mut self) -> anyhow::Result<()> {
        let (mut tables, case) = (BTreeSet::new(), self.present.name_case);
        let named = self
            .survey
            .order
            .names
            .iter()
            .chain(self.survey.contents.keys());
        let spellings = BTreeMap::from_iter(named.map(|it| (case.key(it), it)));
        for row in self.link.ask("SHOW FULL TABLES").await? {
            let (name, kind): (String, String) = mysql_async::from_row_opt(row)?;
            if kind != "VIEW"
                && let Some(&name) = spellings.get(&case.key(&name))
            {
                tables.insert(name.clone());
            }
        }
        self.survey.contents.retain(|name, _| tables.contains(name));
        for table in tables {
            let count = format!("SELECT COUNT(*) FROM {}", quoted(&table));
            match self.link.number(&count).await {
                Ok(rows) => self.survey.contents.entry(table).or_default().rows = rows,
                Err(error) => {
                    let message = format!("table {table} cannot be read: {error:#}");
                    self.survey.remark(Severity::LeftOut, message);
                }
            }
        }
        Ok(())
    }
}

/// Runs a statement, and returns its first warning if `wants_warning` is set.
async fn run(
    session: &mut Link,
    settings: &Settings,
    sql: &[u8],
    wants_warning: bool,
) -> anyhow::Result<Option<String>> {
    session.send(settings, sql).await?;
    if wants_warning {
        session.first_warning(settings).await
    } else {
        Ok(None)
    }
}
