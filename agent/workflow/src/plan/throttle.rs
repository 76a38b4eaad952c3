//! Decides how long the copy rests between chunks, from the replicas' lag and the response time of applications.

use std::time::Duration;

use vt_proto::workflow::Pace;

/// The limit for the mean statement time during the copy, in percent of the time without the copy.
const SLOWDOWN_MAX: u128 = 120;
/// The minimum percentage of time that the copy runs, however slow applications are. Otherwise it might never end.
const SHARE_MIN: u32 = 10;
/// A window with fewer statements than this gives no usable mean statement time.
const STATEMENTS_MIN: u64 = 20;
const WORK_WINDOW: Duration = Duration::from_secs(1);
/// The copy pauses this long every `WINDOWS_PER_REST` windows, to measure applications without it.
const REST_WINDOW: Duration = Duration::from_millis(300);
const WINDOWS_PER_REST: u32 = 5;
/// Replicas apply with this many threads, so more workers would only make them lag.
const WORKERS_MAX: usize = 16;
/// How long a chunk should take. A switchover must wait for it.
const CHUNK_TIME: Duration = Duration::from_millis(100);
/// The same beside applications. Their commits queue behind a chunk's, in the binary log and on the way to the replicas.
const SHORT_CHUNK_TIME: Duration = Duration::from_millis(10);

/// The count and total duration of application statements since the server started.
#[derive(Clone, Copy, Debug, Default)]
pub struct Load {
    pub statements: u64,
    pub micros: u64,
}

/// The throttle's state. All times are measured from the start of the engine's session.
#[derive(Debug)]
pub struct Throttle {
    share: u32,
    window: (Duration, Load),
    is_resting: bool,
    windows: u32,
    /// The mean duration of a statement while the copy is paused, in nanoseconds.
    baseline: Option<u128>,
    /// Applications have sent hardly any statement in the last window.
    is_idle: bool,
    next_chunk: Duration,
}

impl Throttle {
    pub fn new(load: Load) -> Self {
        Self {
            share: 100,
            window: (Duration::ZERO, load),
            is_resting: false,
            windows: WINDOWS_PER_REST,
            baseline: None,
            is_idle: false,
            next_chunk: Duration::ZERO,
        }
    }

    pub fn wants_load(&self, now: Duration) -> bool {
        now >= self.window.0
            + if self.is_resting {
                REST_WINDOW
            } else {
                WORK_WINDOW
            }
    }

    /// Ends the current measurement window, and updates the baseline or the copy's share of time.
    pub fn observe(&mut self, now: Duration, load: Load) {
        let (_, before) = std::mem::replace(&mut self.window, (now, load));
        let count = load.statements.saturating_sub(before.statements);
        let nanos = u128::from(load.micros.saturating_sub(before.micros)) * 1_000;
        let mean = (count >= STATEMENTS_MIN).then(|| nanos / u128::from(count));
        if std::mem::take(&mut self.is_resting) {
            (self.baseline, self.windows) = (mean, 0);
            return;
        }
        self.share = match mean.zip(self.baseline) {
            Some((mean, baseline)) if mean * 100 > baseline * SLOWDOWN_MAX => {
                SHARE_MIN.max(self.share / 2)
            }
            _ => 100.min(self.share + 10),
        };
        (self.windows, self.is_idle) = (self.windows + 1, mean.is_none());
        self.is_resting = mean.is_some() && self.windows >= WINDOWS_PER_REST;
    }

    /// How many ranges to work on at once, on a server with this many cores.
    pub fn workers(&self, pace: Pace, cores: usize) -> usize {
        match pace {
            // Even on one core, one worker runs while another waits for its commit.
            Pace::Fast => cores.clamp(2, WORKERS_MAX),
            _ if self.share < 100 => 1,
            _ => (cores / 4).clamp(1, WORKERS_MAX),
        }
    }

    pub fn chunk_time(&self, pace: Pace) -> Duration {
        if pace == Pace::Fast || self.is_idle {
            CHUNK_TIME
        } else {
            SHORT_CHUNK_TIME
        }
    }

    pub fn worked(&mut self, now: Duration, took: Duration) {
        self.next_chunk = now + took * (100 - self.share) / self.share;
    }

    /// Whether the next chunk may begin, and the reason if the copy is being slowed down. `is_behind` is said of
    /// the slowest replica.
    pub fn permit(&self, now: Duration, pace: Pace, is_behind: bool) -> (bool, Option<String>) {
        match pace {
            Pace::Paused => (false, Some("an operator has paused the copy".to_owned())),
            _ if is_behind => (false, Some("a replica is behind".to_owned())),
            Pace::Fast => (true, None),
            Pace::Normal => {
                let slowed = (self.share < 100).then(|| {
                    format!(
                        "applications are slower than usual, so the copy runs {} % of the time",
                        self.share
                    )
                });
                (!self.is_resting && now >= self.next_chunk, slowed)
            }
        }
    }
}

/// The number of rows in a table's next chunk.
#[derive(Clone, Copy, Debug)]
pub struct ChunkSize {
    pub rows: u64,
    rows_min: u64,
    /// How long the chunks after it should take.
    pub time: Duration,
}

impl ChunkSize {
    /// The first chunk is small, because InnoDB's estimates may be far from the size of a row.
    pub fn first(table_rows: u64, table_bytes: u64) -> Self {
        Self {
            rows: 16,
            rows_min: chunk_rows_min(table_rows, table_bytes),
            time: CHUNK_TIME,
        }
    }

    pub fn rows_min(self) -> u64 {
        self.rows_min
    }

    /// The size that follows a chunk of this one.
    pub fn after(self, took: Duration) -> Self {
        let shorter = (CHUNK_TIME.as_millis() / self.time.as_millis().max(1)) as u32;
        let rows_min = self.rows_min.div_ceil(shorter.into());
        Self {
            rows: next_chunk_rows(self.rows, took * shorter, rows_min),
            ..self
        }
    }
}

/// The rows for the next chunk, chosen so that it takes about [`CHUNK_TIME`].
pub fn next_chunk_rows(rows: u64, took: Duration, rows_min: u64) -> u64 {
    let fitting = u128::from(rows) * CHUNK_TIME.as_micros() / took.as_micros().max(1);
    (fitting.min(u128::from(rows) * 2).min(20_000) as u64).max(rows_min)
}

/// The minimum rows per chunk: about 1 MiB, at most 1,000. On a busy server, or with many shards, a chunk takes 100 ms
/// however few rows it has, so a smaller one would only slow the copy down.
pub fn chunk_rows_min(table_rows: u64, table_bytes: u64) -> u64 {
    let row_bytes = table_bytes / table_rows.max(1);
    ((1 << 20) / row_bytes.max(1)).clamp(1, 1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The copy's time share after windows in which a statement takes `micros`, or 100 µs while the copy is paused.
    fn share_after(throttle: &mut Throttle, micros: u64, statements: u64, windows: u32) -> u32 {
        for _ in 0..windows {
            let (since, mut load) = throttle.window;
            load.statements += statements;
            load.micros += statements * if throttle.is_resting { 100 } else { micros };
            throttle.observe(since + WORK_WINDOW, load);
        }
        throttle.share
    }

    #[test]
    fn the_copy_slows_down_when_applications_are_slow_and_speeds_up_again() {
        let mut throttle = Throttle::new(Load::default());
        assert_eq!(share_after(&mut throttle, 9_000, 5, 20), 100);
        assert_eq!(share_after(&mut throttle, 115, 500, 20), 100);
        assert_eq!(share_after(&mut throttle, 200, 500, 20), SHARE_MIN);
        assert_eq!(
            [Pace::Normal, Pace::Fast].map(|it| throttle.workers(it, 32)),
            [1, 16]
        );
        let second = Duration::from_secs(1);
        throttle.worked(second, second);
        assert!(!throttle.permit(9 * second, Pace::Normal, false).0);
        assert!(throttle.permit(9 * second, Pace::Fast, false).0);
        assert!(!throttle.permit(99 * second, Pace::Fast, true).0);
        assert_eq!(share_after(&mut throttle, 100, 500, 20), 100);
        assert_eq!([2, 32].map(|it| throttle.workers(Pace::Normal, it)), [1, 8]);
    }

    #[test]
    fn the_copy_chunk_size_grows_slowly_and_shrinks_at_once() {
        let next = |rows, ms| next_chunk_rows(rows, Duration::from_millis(ms), 1);
        assert_eq!(
            [
                next(100, 0),
                next(100, 1_000),
                next(1, 9_000),
                next(19_000, 1)
            ],
            [200, 10, 1, 20_000]
        );
    }

    #[test]
    fn chunks_are_short_at_the_normal_pace_while_applications_run() {
        let mut throttle = Throttle::new(Load::default());
        let mut rows = |statements, pace| {
            share_after(&mut throttle, 100, statements, 3);
            let chunk = ChunkSize {
                rows: 4_000,
                time: throttle.chunk_time(pace),
                ..ChunkSize::first(1, 100)
            };
            chunk.after(CHUNK_TIME).rows
        };
        let found = [
            rows(500, Pace::Normal),
            rows(500, Pace::Fast),
            rows(0, Pace::Normal),
        ];
        assert_eq!(found, [400, 4_000, 4_000]);
    }

    #[test]
    fn a_slow_server_shrinks_only_the_chunks_of_large_rows() {
        let after = |row_bytes: u64| {
            next_chunk_rows(
                16,
                Duration::from_secs(9),
                chunk_rows_min(500, 500 * row_bytes),
            )
        };
        assert_eq!([100, 16 << 10, 60 << 20].map(after), [1_000, 64, 1]);
    }
}
