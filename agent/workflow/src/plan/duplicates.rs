//! Distinguishes a real duplicate key from a unique value that moved from one row to another while they were copied.

/// The most retries while the binary log shows no change. A change may be visible shortly before it is read there.
const QUIET_TRIES_MAX: u32 = 8;
/// The most retries for the same duplicate value, while other rows keep changing.
const SAME_TRIES_MAX: u32 = 50;
const TRIES_MAX: u32 = 200;

#[derive(Debug, Default)]
struct Count {
    /// The number of failed inserts since the last successful one.
    tries: u32,
    passes: u32,
}

impl Count {
    fn most(&self) -> u32 {
        self.tries.max(self.passes)
    }
}

/// Counts the duplicate key errors in one transaction of the engine.
#[derive(Debug, Default)]
pub struct Duplicates {
    all: Count,
    /// MySQL's last message, which has the value and the key.
    message: String,
    same: Count,
    quiet_tries: u32,
}

impl Duplicates {
    /// Records a duplicate key error. `has_changes` says whether the binary log has shown more changed rows since.
    pub fn failed(&mut self, message: &str, has_changes: bool) {
        if self.message != message {
            (self.message, self.same) = (message.to_owned(), Count::default());
        }
        self.all.tries += 1;
        self.same.tries += 1;
        self.quiet_tries = if has_changes { 0 } else { self.quiet_tries + 1 };
    }

    pub fn succeeded(&mut self) {
        (self.all.tries, self.same.tries, self.quiet_tries) = (0, 0, 0);
    }

    /// Counts a pass that reinserts the rows that were deleted to make room. Without a limit, two equal rows that keep
    /// changing would displace each other forever.
    pub fn begin_pass(&mut self) {
        self.all.passes += 1;
        self.same.passes += 1;
    }

    /// Whether the next duplicate key error counts as a real duplicate.
    pub fn is_last_try(&self) -> bool {
        self.quiet_tries >= QUIET_TRIES_MAX || self.same.most() >= SAME_TRIES_MAX
    }

    /// Whether unique values move between rows faster than rows are copied. This does not mean that the data is wrong.
    pub fn is_outrun(&self) -> bool {
        self.all.most() >= TRIES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the attempt after which the engine gives up, and whether it reports a real duplicate.
    fn end(attempt: impl Fn(&mut Duplicates, &str)) -> Option<(u32, bool)> {
        let mut duplicates = Duplicates::default();
        (1..1_000).find_map(|number| {
            attempt(&mut duplicates, &number.to_string());
            let is_real = duplicates.is_last_try();
            (is_real || duplicates.is_outrun()).then_some((number, is_real))
        })
    }

    fn once(duplicates: &mut Duplicates, message: &str) {
        duplicates.failed(message, true);
        duplicates.succeeded();
    }

    fn in_a_pass(duplicates: &mut Duplicates, message: &str) {
        once(duplicates, message);
        duplicates.begin_pass();
    }

    #[test]
    fn a_duplicate_key_error_that_persists_across_retries_is_reported_as_a_real_duplicate() {
        let real = |tries| Some((tries, true));
        assert_eq!(end(|it, _| it.failed("a", false)), real(QUIET_TRIES_MAX));
        assert_eq!(end(|it, _| it.failed("a", true)), real(SAME_TRIES_MAX));
        assert_eq!(end(|it, _| in_a_pass(it, "a")), real(SAME_TRIES_MAX));
    }

    #[test]
    fn unique_values_that_move_between_rows_are_not_reported_as_duplicates() {
        let outrun = Some((TRIES_MAX, false));
        assert_eq!(end(|it, value| it.failed(value, true)), outrun);
        assert_eq!(end(in_a_pass), outrun);
        let in_each_batch = end(|it, _| once(it, "a"));
        assert_eq!(in_each_batch, None, "of a huge transaction");
    }
}
