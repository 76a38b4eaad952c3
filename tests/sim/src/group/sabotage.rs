//! Simulations that deliberately break one assumption of the members each, to prove that a checker notices. None of
//! this is production code.

/// Which rule is broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sabotage {
    /// A member is told that its writes are on disk before they are.
    ReplyBeforeFsync,
    /// Reads are answered from a member's local state, without raft's ReadIndex.
    SkipReadIndex,
    /// A retry is treated as a new request instead of being deduplicated.
    ForgetDedupe,
    /// One member applies log entries in a different order.
    ApplyInHashOrder,
    /// A member restarts with a wiped disk, but claims to have the same data directory.
    Amnesia,
    /// A disk keeps the log, but loses the member's term and vote.
    ForgetVote,
    /// Subscribers miss a change now and then.
    LoseChanges,
    /// A conflict is reported from the leader's local state, and is not recorded under the request's id.
    ForgetConflicts,
}

impl Sabotage {
    pub const ALL: [Sabotage; 8] = [
        Sabotage::ReplyBeforeFsync,
        Sabotage::SkipReadIndex,
        Sabotage::ForgetDedupe,
        Sabotage::ApplyInHashOrder,
        Sabotage::Amnesia,
        Sabotage::ForgetVote,
        Sabotage::LoseChanges,
        Sabotage::ForgetConflicts,
    ];
}
