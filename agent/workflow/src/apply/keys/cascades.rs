//! Turns changed values of parents into the keys of the rows that cascades may have changed, and keeps the link tables
//! current on the way. `plan/cascades.rs` explains the method.

use std::collections::{BTreeMap, BTreeSet};

use vt_client::Row;

use super::changed_keys::ChangedKeys;
use super::state::Progress;
use super::writer::{Writer, saved_table};
use crate::error::Result;
use crate::plan::{
    cascades::Cascade,
    flow::Flow,
    key::{RowKey, has_null},
    table::{joined, quoted},
    work::{Changed, KeySet as _, Plan},
};

impl Writer<'_> {
    /// Returns the keys of the rows to copy again, apart from those of link tables, which are copied here. So the other
    /// copies are always at least as new as the link tables that find their rows.
    pub async fn follow_cascades(
        &mut self,
        plan: &Plan,
        progress: &[Progress],
        mut pending: ChangedKeys,
    ) -> Result<ChangedKeys> {
        if plan.cascades.is_empty() && plan.flows.iter().all(|it| it.link.is_none()) {
            return Ok(pending);
        }
        let mut rows = pending.empty();
        while !pending.is_empty() {
            let mut next = pending.empty();
            for batch in pending.batches()? {
                match batch? {
                    (Changed::Parent(number), values) => {
                        let cascade = &plan.cascades[number];
                        if progress[cascade.flow].is_begun() {
                            self.find_children(plan, cascade, &values, &mut next)
                                .await?;
                        }
                    }
                    (Changed::Row(number), keys) if plan.flows[number].link.is_some() => {
                        if progress[number].is_begun() {
                            self.copy_links(plan, number, &progress[number], &keys, &mut next)
                                .await?;
                        }
                    }
                    (what, keys) => keys.into_iter().try_for_each(|it| rows.add(what, it))?,
                }
            }
            pending = next;
        }
        Ok(rows)
    }

    async fn find_children(
        &mut self,
        plan: &Plan,
        cascade: &Cascade,
        values: &[RowKey],
        found: &mut ChangedKeys,
    ) -> Result<()> {
        let flow = &plan.flows[cascade.flow];
        let values = BTreeSet::from_iter(values.iter().map(|it| cascade.child_values(it)));
        let values = Vec::from_iter(values);
        let fed = flow.link.as_ref().and_then(|it| it.feeds);
        self.session.begin_writing(flow).await?;
        for (tables, key, columns) in [
            (&flow.targets, &flow.target_key, Some(&cascade.in_targets)),
            (&flow.sources, &flow.source_key, cascade.in_sources.as_ref()),
        ] {
            let Some(condition) = columns.map(|it| it.is_among(&values)) else {
                continue;
            };
            let each = tables
                .iter()
                .map(|it| format!("SELECT {} FROM {it} WHERE {condition}", key.select()));
            let add = |row: Row| {
                let key = key.of_result(&row).unwrap_or_default();
                let mut flows = fed.into_iter().chain([cascade.flow]);
                flows.try_for_each(|it| found.add(Changed::Row(it), key.clone()))
            };
            self.session
                .each_row(&joined(each, " UNION ALL "), add)
                .await?;
        }
        Ok(())
    }

    /// Copies rows of a link table again, and adds the values that its source has lost to `found`.
    async fn copy_links(
        &mut self,
        plan: &Plan,
        number: usize,
        progress: &Progress,
        keys: &[RowKey],
        found: &mut ChangedKeys,
    ) -> Result<()> {
        let flow = &plan.flows[number];
        let before = self.links(flow, keys).await?;
        let has_saved = self.save_and_delete(number, flow, keys).await?;
        self.reinsert(number, flow, progress, keys).await?;
        if has_saved {
            let sql = format!("DELETE FROM {}", saved_table(self.places, number));
            self.session.run(&sql).await?;
        }
        if before.is_empty() {
            return Ok(());
        }
        let after = self.links(flow, keys).await?;
        let lost = before
            .iter()
            .filter(|(key, rows)| after.get(*key) != Some(rows) && !has_null(key));
        for (values, _) in lost {
            let all = plan.cascades.iter().enumerate();
            let mut own = all.filter(|it| it.1.link == Some(number));
            own.try_for_each(|(at, _)| found.add(Changed::Parent(at), values.clone()))?;
        }
        Ok(())
    }

    /// The rows of a link table by their keys. If several can share a key, they have all their columns, because the
    /// loss of any of them cascades.
    async fn links(&mut self, flow: &Flow, keys: &[RowKey]) -> Result<BTreeMap<RowKey, Vec<Row>>> {
        let (key, mut found) = (&flow.target_key, BTreeMap::<_, Vec<_>>::new());
        let others = flow.copied().iter().filter(|_| !key.is_unique);
        let items = joined(
            [key.select()]
                .into_iter()
                .chain(others.map(|it| quoted(&it.1.name))),
            ", ",
        );
        self.session.begin_writing(flow).await?;
        let sql = format!(
            "SELECT {items} FROM {} WHERE {}",
            flow.targets[0],
            key.is_among(keys)
        );
        for row in self.session.rows(&sql).await? {
            found
                .entry(key.of_result(&row).unwrap_or_default())
                .or_default()
                .push(row);
        }
        found.values_mut().for_each(|it| it.sort());
        Ok(found)
    }
}
