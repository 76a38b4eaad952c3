//! Detects that commits wait because the primary is still preparing an event for its semi-sync replicas. A binlog dump
//! thread reads and copies a large row whole before it sends the first byte, and sends no heartbeat meanwhile. To the
//! replicas that looks like a network cut, in which the dump threads would be asleep.

use vt_proto::gtid::GtidSet;

use super::thread_activity::ThreadActivity;
use crate::mysqld::admin_conn::AdminConn;

/// The dump threads of semi-sync replicas, known by a user variable that each sets before it reads the log.
pub(super) const ACKER_THREADS: &str = "performance_schema.threads \
     JOIN performance_schema.user_variables_by_thread USING (thread_id) \
     WHERE processlist_command LIKE 'Binlog Dump%' AND variable_name = 'rpl_semi_sync_replica' AND variable_value = '1'";

/// What the last poll saw while commits were waiting.
#[derive(Debug, Default)]
pub struct Senders {
    executed: Option<GtidSet>,
    seen: Vec<ThreadActivity>,
    is_busy: bool,
}

impl Senders {
    /// Checks the dump threads, but only if no waiting commit has completed since the last poll. `executed` is mysqld's
    /// GTID set if commits wait for acknowledgements.
    pub async fn look(&mut self, conn: &mut AdminConn, executed: Option<&GtidSet>) {
        let mut ids: Vec<Option<u64>> = Vec::new();
        if self.is_stalled(executed) {
            let query = format!("SELECT thread_os_id FROM {ACKER_THREADS}");
            ids = conn.rows(&query).await.unwrap_or_default();
        }
        let threads = ids.into_iter().flatten().filter_map(ThreadActivity::read);
        self.note(threads.collect());
    }

    /// Whether commits were stalled between the last two polls, while a dump thread was busy.
    pub fn is_busy(&self) -> bool {
        self.is_busy
    }

    fn is_stalled(&mut self, executed: Option<&GtidSet>) -> bool {
        let before = std::mem::replace(&mut self.executed, executed.cloned());
        before.is_some() && before == self.executed
    }

    fn note(&mut self, threads: Vec<ThreadActivity>) {
        let before = std::mem::replace(&mut self.seen, threads);
        let is_busy = |now: &ThreadActivity| before.iter().any(|it| now.is_busy_since(it));
        self.is_busy = self.seen.iter().any(is_busy);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::thread_activity::tests::reading;

    #[test]
    fn commits_are_stalled_if_two_polls_see_them_wait_at_the_same_gtid_set() {
        let mut senders = Senders::default();
        for (last, is_stalled) in [
            (None, false),
            (None, false),
            (Some(5), false),
            (Some(5), true),
            (Some(6), false),
        ] {
            let executed: Option<GtidSet> = last
                .map(|last| format!("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-{last}"))
                .map(|it| it.parse().unwrap());
            assert_eq!(senders.is_stalled(executed.as_ref()), is_stalled);
        }
    }

    #[test]
    fn one_busy_dump_thread_explains_the_wait_until_it_sleeps() {
        let mut senders = Senders::default();
        for (threads, is_busy) in [
            (vec![reading(7, 'S', 1, 0), reading(8, 'R', 1, 0)], false),
            (vec![reading(7, 'S', 2, 0), reading(8, 'S', 2, 80)], true),
            (vec![reading(7, 'S', 3, 0), reading(8, 'S', 3, 80)], false),
            // Work from before the commits stalled again does not count.
            (vec![], false),
            (vec![reading(7, 'S', 90, 700)], false),
        ] {
            senders.note(threads);
            assert_eq!(senders.is_busy(), is_busy, "{senders:?}");
        }
    }
}
