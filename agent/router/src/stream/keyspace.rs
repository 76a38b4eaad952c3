//! One binary log for a keyspace: the transactions of all its replica sets, in the order of their commit times.
//!
//! The order depends only on the position, not on which server answers first. Debezium needs that: after a restart it
//! reads its last transaction again, and skips as many events as it had read of it.

mod cascaded;
mod column_switch;
mod direct_change;
mod granted;
mod holds;
mod look_back;
mod read_order;
mod recent;
mod reference_tables;
mod rewrite;
mod row_keys;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use tokio::time::{Instant, sleep, timeout};
use vt_proto::ids::ReplicaSetName;
use vt_proto::routing::RoutingSnapshot;
use vt_sql::ddl::NameCase;
use vt_wire::binlog::stream::{Event, StreamReader};

use self::column_switch::{
    Change, ColumnSwitch, Place, Verdict, decide, given_up, is_overdue, unmatched,
};
use self::granted::GrantedTables;
use self::read_order::ReadOrder;
use self::recent::{RecentRows, Times};
use self::rewrite::Rewriter;
pub use self::rewrite::file_name;
use super::feed::{Feed, old_copy_in};
use super::fold::{Gtid, gtid_of};
use super::log::{Log, LogRequest, Next};
use super::serve::{RETRY_PAUSE, Streamer};
use super::{Stop, unreadable};
use crate::definitions::{Inspector, spanning_keys};
use crate::error::RouterError;

/// The first event of a replica set's next transaction.
struct Head {
    gtid: Gtid,
    times: Times,
    event: Bytes,
}

struct Part<'a> {
    log: Log<'a>,
    reader: StreamReader,
    head: Option<Head>,
    has_ended: bool,
    /// The rows that this replica set wrote just before the client's position have not been read yet.
    must_look_back: bool,
    /// The transaction that has been read, but must wait for the other replica sets: its switch, first and last event.
    held: Option<(ColumnSwitch, Head, Bytes)>,
    passed_switch: Option<Change>,
}

impl Part<'_> {
    /// The part with the lowest result is read next. None: it has nothing that may be sent.
    fn turn(&self, read_order: &ReadOrder) -> Option<u64> {
        match &self.head {
            Some(head) if read_order.allows(&self.log.set, &head.gtid) => {
                Some(head.times.commit_us.max(1))
            }
            // Pick the oldest transaction only once the next transaction of every replica set is known.
            None if self.held.is_none() && !self.has_ended => Some(0),
            _ => None,
        }
    }

    fn place(&self) -> Place<'_> {
        Place {
            waits_at: self.held.as_ref().map(|it| (&it.0, it.1.times.commit_us)),
            passed: self.passed_switch.as_ref(),
            next_us: self.head.as_ref().map(|it| it.times.commit_us),
        }
    }
}

struct Merge<'a> {
    reader: LogRequest<'a>,
    parts: BTreeMap<ReplicaSetName, Part<'a>>,
    read_order: ReadOrder,
    rewriter: Rewriter,
    /// The routing snapshot that `read_order` and `rewriter` were last updated from.
    snapshot: Option<Arc<RoutingSnapshot>>,
    is_switching: bool,
}

impl Merge<'_> {
    /// Between transactions: loads the newest routing, and opens the logs of the replica sets that the position needs.
    fn renew(&mut self, name: &str, feed: &mut Feed) -> Result<(), Stop> {
        let topology = &self.reader.worker.topology;
        let is_new = !self
            .snapshot
            .as_ref()
            .is_some_and(|it| topology.is_current(it));
        if is_new {
            let snapshot = topology.load();
            let keyspace = snapshot
                .keyspace(name)
                .ok_or_else(|| RouterError::UnknownDatabase(name.to_owned()))?;
            let before = self.snapshot.as_ref().and_then(|it| it.keyspace(name));
            if before.is_none_or(|it| it.vschema != keyspace.vschema) {
                self.rewriter.forget_keys(feed);
            }
            self.rewriter.reference_tables.follow(before, keyspace);
            let schemas = keyspace.shards.iter().map(|it| it.schema.as_str());
            self.rewriter.direct_changes.follow(schemas);
            self.read_order.follow(keyspace);
            self.is_switching = keyspace.is_handing_over();
            self.snapshot = Some(snapshot);
        }
        if self.read_order.advance(&mut feed.have) || is_new {
            let sets = self.read_order.sets();
            self.parts.retain(|set, _| sets.contains(set));
            let is_spread = sets.len() > 1;
            let recent = self.rewriter.recent.take();
            self.rewriter.recent = recent.filter(|_| is_spread);
            for set in sets {
                self.parts.entry(set.clone()).or_insert_with(|| Part {
                    log: Log::new(self.reader, set),
                    reader: StreamReader::default(),
                    head: None,
                    has_ended: false,
                    must_look_back: is_spread,
                    held: None,
                    passed_switch: None,
                });
            }
        }
        Ok(())
    }

    /// Sends the switches of a schema change, if all replica sets have reached theirs.
    fn pass_switches(&mut self, feed: &mut Feed) -> Result<(), Stop> {
        while self.parts.values().any(|it| it.held.is_some()) {
            let Some(verdict) = decide(&Vec::from_iter(self.parts.values().map(Part::place)))
            else {
                break;
            };
            let (Verdict::Pass(at) | Verdict::GiveUp(at)) = verdict;
            let part = self.parts.values_mut().nth(at);
            let Some(((switch, head, event), part)) =
                part.and_then(|it| Some((it.held.take()?, it)))
            else {
                break;
            };
            if verdict == Verdict::GiveUp(at) {
                return Err(given_up(&part.log.set, &head.gtid).into());
            }
            part.reader.take(&head.event).map_err(unreadable)?;
            let (gtid, has_checksums) = (head.gtid, part.reader.has_checksums());
            self.rewriter
                .begin(&head.event, (gtid.clone(), head.times), has_checksums);
            let found = part.reader.take(&event).map_err(unreadable)?;
            self.rewriter.take(&found, &event, feed)?;
            self.rewriter.end(feed).map_err(unreadable)?;
            feed.have.add(gtid.0, gtid.1, gtid.1);
            (part.passed_switch, part.log.heard) = (Some(switch.change), Instant::now());
        }
        Ok(())
    }

    /// At the end of all logs. Without an error, the client would not know that rows wait behind a switch.
    fn end(&self) -> Result<(), Stop> {
        let now_us = UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as u64;
        for (set, part) in &self.parts {
            if let Some((_, head, _)) = &part.held
                && is_overdue(head.times.commit_us, now_us)
            {
                return Err(unmatched(set, &head.gtid).into());
            }
        }
        Ok(())
    }
}

impl Streamer<'_> {
    pub(super) async fn follow_keyspace(
        &mut self,
        reader: LogRequest<'_>,
        (name, name_case): (&str, NameCase),
        feed: &mut Feed,
    ) -> Result<(), Stop> {
        let mut user = None;
        let mut merge = Merge {
            reader,
            parts: BTreeMap::new(),
            read_order: ReadOrder::default(),
            rewriter: Rewriter::new(name),
            snapshot: None,
            is_switching: false,
        };
        loop {
            let mut changes = self.worker.topology.subscribe();
            self.check_user()?;
            let newest = self.user()?;
            if user.as_ref().is_none_or(|it| !Arc::ptr_eq(it, &newest)) {
                merge.rewriter.granted = GrantedTables::of(&newest, name, name_case);
                user = Some(newest);
            }
            merge.renew(name, feed)?;
            merge.pass_switches(feed)?;
            let Merge {
                is_switching,
                parts,
                read_order,
                rewriter,
                ..
            } = &mut merge;
            // Pause while a shard move switches: it may add a replica set whose next transaction is older.
            if *is_switching {
                if self
                    .pull(
                        &mut feed.ready,
                        timeout(reader.heartbeat, changes.changed()),
                    )
                    .await?
                    .is_err()
                {
                    rewriter.heartbeat(feed);
                }
                continue;
            }
            let waiting = parts
                .values_mut()
                .filter_map(|it| Some((it.turn(read_order)?, it)));
            let Some((_, part)) = waiting.min_by_key(|it| it.0) else {
                return merge.end();
            };
            let (set, times) = (part.log.set.clone(), part.head.as_ref().map(|it| it.times));
            self.take_turn(&mut merge, (&set, times), feed).await?;
        }
    }

    /// Sends the next transaction of a replica set if its `times` are known, and else reads towards it.
    async fn take_turn(
        &mut self,
        merge: &mut Merge<'_>,
        (set, times): (&ReplicaSetName, Option<Times>),
        feed: &mut Feed,
    ) -> Result<(), Stop> {
        let learned = match times {
            Some(times) => self.look_back(merge, times, feed).await,
            None => Ok(()),
        };
        let rewriter = &mut merge.rewriter;
        let Some(part) = merge.parts.get_mut(set) else {
            return Ok(());
        };
        let outcome = match (part.head.take(), learned) {
            (_, Err(stop)) => Err(stop),
            (None, _) => self.read_between(part, rewriter, feed).await,
            (Some(head), _) => self.pass_transaction(part, head, rewriter, feed).await,
        };
        if let Err(Stop::Lost(why)) = outcome {
            part.reader = StreamReader::default();
            if !(part.log.change_source() & rewriter.forget_transaction()) {
                self.flush(&mut feed.ready).await?;
                return Err(Stop::Lost(format!("{}: {why}", part.log.set)));
            }
            rewriter.heartbeat(feed);
            self.pull(&mut feed.ready, sleep(RETRY_PAUSE)).await
        } else {
            outcome
        }
    }

    /// Reads earlier transactions again, if the remembered rows do not reach back far enough for the next one.
    async fn look_back(
        &mut self,
        merge: &mut Merge<'_>,
        times: Times,
        feed: &mut Feed,
    ) -> Result<(), Stop> {
        let Merge {
            parts,
            rewriter,
            read_order,
            ..
        } = merge;
        if parts.len() > 1 && rewriter.recent.as_ref().is_none_or(|it| !it.reaches(times)) {
            rewriter.recent = Some(RecentRows::before(
                times,
                self.state.stream_client.is_replica,
            ));
            parts.values_mut().for_each(|it| it.must_look_back = true);
        }
        for part in parts.values_mut().filter(|it| it.must_look_back) {
            self.read_keys(rewriter, feed).await?;
            let (past, have) = (
                part.log.past_at_primary()?,
                feed.have.subtract(&read_order.passed),
            );
            let learning = Box::pin(look_back::learn_rows(&past, (&have, times), rewriter));
            let passed_switch = self.pull(&mut feed.ready, learning).await??;
            part.passed_switch = part.passed_switch.take().or(passed_switch);
            part.must_look_back = false;
        }
        Ok(())
    }

    async fn read_keys(&mut self, rewriter: &mut Rewriter, feed: &mut Feed) -> Result<(), Stop> {
        if let Some(recent) = rewriter.recent.as_mut().filter(|it| it.keys.is_none()) {
            let reached = recent.reached();
            let read = async |it: &Inspector<'_>| spanning_keys(it, reached).await.map(Some);
            recent.keys =
                Some(Box::pin(self.inspect(&rewriter.keyspace, &mut feed.ready, read)).await?);
        }
        Ok(())
    }

    /// Reads one event outside a transaction.
    async fn read_between(
        &mut self,
        part: &mut Part<'_>,
        rewriter: &mut Rewriter,
        feed: &mut Feed,
    ) -> Result<(), Stop> {
        match self
            .pull(&mut feed.ready, part.log.next(&feed.have))
            .await??
        {
            Next::End => part.has_ended = true,
            Next::NewSource => part.reader = StreamReader::default(),
            Next::Event(event) => match part.reader.take(&event).map_err(unreadable)? {
                Event::Format => {
                    rewriter
                        .describe(&event, part.reader.has_checksums(), feed)
                        .map_err(unreadable)?;
                }
                Event::Heartbeat => rewriter.heartbeat(feed),
                Event::Begin(begin) => {
                    part.head = Some(Head {
                        gtid: gtid_of(&begin).map_err(unreadable)?,
                        times: Times::of(begin.time_us, part.log.prepared_us),
                        event: event.clone(),
                    });
                }
                _ => {}
            },
        }
        Ok(())
    }

    async fn pass_transaction(
        &mut self,
        part: &mut Part<'_>,
        head: Head,
        rewriter: &mut Rewriter,
        feed: &mut Feed,
    ) -> Result<(), Stop> {
        // This log may have waited long for the other replica sets, which must not count as an outage.
        part.log.heard = Instant::now();
        // Skip GTIDs that the client has: a cloned server's log also has its donor's transactions.
        let is_new = !feed.have.has(&head.gtid.0, head.gtid.1);
        rewriter.begin(
            &head.event,
            (head.gtid.clone(), head.times),
            part.reader.has_checksums(),
        );
        while part.reader.is_inside() {
            let Next::Event(event) = self
                .pull(&mut feed.ready, part.log.next(&feed.have))
                .await??
            else {
                return Err(Stop::Lost(
                    "the binary log ends within a transaction".to_owned(),
                ));
            };
            let found = part.reader.take(&event).map_err(unreadable)?;
            if is_new {
                if let Some(switch) = rewriter.column_switch(&found) {
                    rewriter.forget_transaction();
                    part.held = Some((switch, head, event.clone()));
                    return Ok(());
                }
                if let Some(schema) = old_copy_in(&found) {
                    self.check_old_copy(&part.log.set, &schema, &head.gtid)?;
                }
                if rewriter.needs_keys(&found) {
                    self.read_keys(rewriter, feed).await?;
                }
                rewriter.take(&found, &event, feed)?;
                let is_sent = |keyspace: &str, table: &str| {
                    keyspace.eq_ignore_ascii_case(&rewriter.keyspace)
                        && rewriter.granted.has_table(table.as_bytes())
                };
                self.check_cascades(feed, is_sent).await?;
            }
        }
        if is_new {
            rewriter.end(feed).map_err(unreadable)?;
            feed.have.add(head.gtid.0, head.gtid.1, head.gtid.1);
        }
        Ok(())
    }
}
