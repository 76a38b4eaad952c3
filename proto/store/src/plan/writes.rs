//! Finds the application writes just before and after a restore point, so that an operator can confirm the point. They
//! never change the plan.

use futures_util::{StreamExt, stream};

use super::{INDEXES_AT_ONCE, Plan, pattern::schemas_of};
use crate::{
    error::{Result, StoreError, unless_lost},
    history::{History, common},
    segment::Transaction,
    store::Store,
};

/// The schema to which agents write their probes, about twice a second.
const INTERNAL_SCHEMA: &str = "vitrail";
/// The most segments to read on each side, so that planning for an idle keyspace does not read the whole archive.
const SEGMENTS_MAX: usize = 1_000;

/// Whether the transaction changed one of `schemas` or, if that is empty, any schema other than Vitrail's own.
fn is_write(transaction: &Transaction, schemas: &[String]) -> bool {
    schemas_of(transaction).any(|schema| match schemas {
        [] => schema != INTERNAL_SCHEMA,
        _ => schemas.iter().any(|it| it == schema),
    })
}

impl Plan {
    /// The last write to `schemas` (any, if empty) that the plan restores, and the first that it omits. Each is `None`
    /// if there is none nearby, or a segment in between is lost.
    pub async fn writes_around(
        &self,
        store: &Store,
        schemas: &[String],
    ) -> Result<(Option<Transaction>, Option<Transaction>)> {
        if !self.exact {
            return Ok((None, None));
        }
        let history = store.history(&self.prefix).await?;
        let last = Box::pin(self.nearest_write(&history, store, schemas, true)).await;
        let next = Box::pin(self.nearest_write(&history, store, schemas, false)).await;
        Ok((
            unless_lost(last, &mut Vec::new())?.flatten(),
            unless_lost(next, &mut Vec::new())?.flatten(),
        ))
    }

    async fn nearest_write(
        &self,
        history: &History,
        store: &Store,
        schemas: &[String],
        backwards: bool,
    ) -> Result<Option<Transaction>> {
        let (mut budget, count) = (SEGMENTS_MAX, history.stretches.len());
        for step in 0..count {
            let stretch = &history.stretches[if backwards { count - 1 - step } else { step }];
            let restored = common(&stretch.holds(), &self.target);
            let left_out = stretch.holds().subtract(&restored);
            let wanted = if backwards { &restored } else { &left_out };
            if wanted.is_empty() || budget == 0 {
                continue;
            }
            let start = store
                .first_segment(stretch, |head| {
                    if backwards {
                        head.after.contains(wanted)
                    } else {
                        !common(&head.after, wanted).is_empty()
                    }
                })
                .await?
                .min(stretch.last());
            let numbers: Vec<u64> = if backwards {
                (stretch.first..=start).rev().take(budget).collect()
            } else {
                (start..=stretch.last()).take(budget).collect()
            };
            budget -= numbers.len();
            let read = |number: u64| async move {
                let (_, transactions) = Box::pin(store.index(stretch.name(number))).await?;
                let mut writes = transactions
                    .into_iter()
                    .filter(|it| is_write(it, schemas) && wanted.contains(&it.gtid));
                Ok::<_, StoreError>(if backwards {
                    writes.next_back()
                } else {
                    writes.next()
                })
            };
            let mut reads = stream::iter(numbers).map(read).buffered(INDEXES_AT_ONCE);
            while let Some(found) = reads.next().await {
                if let Some(write) = found? {
                    return Ok(Some(write));
                }
            }
        }
        Ok(None)
    }
}
