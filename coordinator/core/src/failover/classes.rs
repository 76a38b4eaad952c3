//! The failure classes: how each is detected, what is done about it and how fast, and which are only reported or not
//! detected at all.
//!
//! A table of the manual is generated from this list. The code that acts is in other modules; the time limits here
//! refer to its constants.

use super::{
    copying::WAITING_MS,
    evidence::{RESTART_PATIENCE_MS, UNRESPONSIVE_MS},
    leaving::{LOST_MS, STEP_MS},
    switchover::SWITCHOVER_MS,
    writes::{
        BAD_DISK_MS, CUT_OFF_MS, HANDOVER_PAUSE_MS, HANGING_MS, SATURATED_MS, SATURATED_PAUSE_MS,
        UNACKNOWLEDGED_MS,
    },
};
use crate::{
    DISK_STALL_MS,
    failover::mass_failure::MASS_FAILURE_HOLD_MS,
    health::{OWN_STALL_MS, PATIENCE_MS_MAX, SILENCE_MS},
};

/// How Vitrail responds when it has the evidence for a failure class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// Vitrail acts automatically.
    Acts,
    /// The failure is reported, in `blocked` or by a metric, and an operator must act.
    Shown,
    /// The failure is not detected.
    NotNoticed,
}

/// One class of failure, with its evidence, response and time limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Class {
    /// The failure class's id, such as `F1`. Empty for a class that is known only from other tools.
    pub number: &'static str,
    pub name: &'static str,
    pub evidence: &'static str,
    pub answer: Answer,
    pub action: &'static str,
    /// The time limit as text, with `{}` for each number in `bounds_ms`.
    pub bound: &'static str,
    pub bounds_ms: &'static [u64],
}

use Answer::{Acts, NotNoticed, Shown};

macro_rules! class {
    ($number:literal, $name:literal, $evidence:literal, $answer:ident, $action:literal, $bound:literal $(, $ms:expr)*) => {
        Class {
            number: $number,
            name: $name,
            evidence: $evidence,
            answer: $answer,
            action: $action,
            bound: $bound,
            bounds_ms: &[$($ms),*],
        }
    };
}

/// All failure classes, in the order of their ids.
pub const CLASSES: &[Class] = &[
    class!(
        "F1",
        "the primary's mysqld exited",
        "the guard, its parent, saw it exit",
        Acts,
        "failover; if too few ackers answer, mysqld is restarted in place",
        "at once; a restart in place counts as failed after {} ms",
        RESTART_PATIENCE_MS
    ),
    class!(
        "F2",
        "the primary's host is down or unreachable",
        "its agent is silent, and most of its ackers get no heartbeat from it",
        Acts,
        "failover",
        "{} ms of silence",
        SILENCE_MS
    ),
    class!(
        "F3",
        "the primary and too many ackers are down",
        "the same, and too few ackers answer to find every acknowledged write",
        Shown,
        "`blocked` lists the tablets to bring back; no write is lost, and no primary is chosen by guessing",
        "until one of them is back"
    ),
    class!(
        "F4",
        "only the coordinators cannot reach the primary",
        "its agent is silent, but its ackers get its heartbeats",
        Shown,
        "no failover while its ackers get heartbeats; `blocked` reports it",
        "none"
    ),
    class!(
        "F5",
        "a partition with the primary on the smaller side",
        "as F2",
        Acts,
        "failover; the old primary gets no acknowledgements meanwhile, and is fenced when it is reachable again",
        "{} ms of silence",
        SILENCE_MS
    ),
    class!(
        "F6",
        "a partition with replicas on the smaller side",
        "an acker's agent does not answer",
        Acts,
        "the primary locks its replication account, and it is removed from the ackers; when it returns, it may connect once it has stopped acknowledging",
        "{} ms; each step {} ms",
        LOST_MS,
        STEP_MS
    ),
    class!(
        "F7",
        "the primary's mysqld hangs",
        "it does not answer its agent, and most of its ackers get no heartbeat from it",
        Acts,
        "failover; the old primary's mysqld is killed",
        "{} ms after its answers become overdue",
        UNRESPONSIVE_MS
    ),
    class!(
        "F8",
        "the primary is overloaded",
        "the agent's heartbeat write hangs, but the disk probe succeeds",
        Acts,
        "an alarm, never a failover; a switchover if it lasts and a replica can take over",
        "{} ms, not again within {} ms",
        SATURATED_MS,
        SATURATED_PAUSE_MS
    ),
    class!(
        "F9",
        "the primary's disk is full",
        "the agent's disk probe finds no space; mysqld reports that it waits for space",
        Acts,
        "switchover while writes complete, failover when they hang; both need an acker with a healthy disk",
        "{} ms, {} ms when they hang, not again within {} ms",
        BAD_DISK_MS,
        HANGING_MS,
        HANDOVER_PAUSE_MS
    ),
    class!(
        "F10",
        "the primary's disk stalls or fails",
        "the agent's disk probe does not complete, and its heartbeat write hangs",
        Acts,
        "as F9; a disk that stalls while writes complete is only reported",
        "{} ms, {} ms when they hang",
        BAD_DISK_MS,
        HANGING_MS
    ),
    class!(
        "F11",
        "an agent is dead, but its mysqld runs",
        "the agent is silent, but the ackers get the primary's heartbeats",
        Shown,
        "none: mysqld keeps running under its guard, with no time limit; `blocked` reports it",
        "none"
    ),
    class!(
        "F12",
        "a primary's host is cut off from the coordinators only",
        "as F4",
        Shown,
        "none: it keeps serving",
        "none"
    ),
    class!(
        "F13",
        "a replication thread has stopped",
        "the agent sees it",
        Acts,
        "the thread is restarted; if the source refuses the replica, its data is replaced by a clone of the primary",
        "at once"
    ),
    class!(
        "",
        "a replica cannot apply what it received",
        "its applier stops on an error, and a restart does not help",
        Acts,
        "an acker is first removed from the ackers; then its data is replaced by a clone of the primary. Meanwhile it cannot be promoted",
        "15 s; the next clone for this reason not within 10 minutes"
    ),
    class!(
        "F14",
        "a replica has errant transactions",
        "its GTID set, compared with the recorded history of epochs",
        Acts,
        "an acker is first removed from the ackers; then its data is replaced by a clone of the primary",
        "as soon as it is connected"
    ),
    class!(
        "F15",
        "the semi-sync settings differ from the desired state",
        "the agent sees it at each check",
        Acts,
        "the settings are reset; for an open primary, `vtctl events` shows from which GTIDs on writes were unprotected (`primary.unprotected`). A running primary is not replaced by a replica that lacks writes which it confirmed. Acknowledgements from an outside replica in that time are not detected",
        "at once"
    ),
    class!(
        "F16",
        "the primary is read-only",
        "the agent sees it",
        Acts,
        "the primary of the current epoch is made writable again; no other tablet is",
        "at once"
    ),
    class!(
        "F17",
        "a replica is writable",
        "the agent sees it",
        Acts,
        "it is made read-only; what was written meanwhile is handled as F14",
        "at once"
    ),
    class!(
        "F18",
        "two primaries",
        "enough other tablets have promised a higher epoch than the older primary's",
        Acts,
        "the older primary can get no acknowledgements and is fenced, and routers refuse its epoch",
        "at once"
    ),
    class!(
        "F19",
        "most coordinators are down",
        "there is no leader",
        Shown,
        "queries continue, but nothing fails over; alert on `vt_coordinator_leader`",
        "none"
    ),
    class!(
        "",
        "the leading coordinator's disk hangs",
        "a write to its disk does not return; an idle disk is probed once a second",
        Acts,
        "another coordinator becomes leader; alert on `vt_coordinator_disk_stalled`",
        "{} ms after a write began",
        DISK_STALL_MS
    ),
    class!(
        "F20",
        "a clock jumps, or a coordinator is paused or short of CPU time",
        "its own timer ticks are late",
        Acts,
        "no failover decision uses the wall clock; the time for which a coordinator was paused does not count as silence of agents, and a late one waits longer",
        "pauses from {} ms on; up to {} ms longer",
        OWN_STALL_MS,
        PATIENCE_MS_MAX
    ),
    class!(
        "F21",
        "mysqld crashes repeatedly",
        "the number of its starts",
        Acts,
        "each crash is handled as F1, with a longer delay before each restart. When a third primary dies, the event warns that one statement may be crashing them in turn; an operator must find it",
        "3 within 10 minutes"
    ),
    class!(
        "F22",
        "a former primary returns",
        "its promised epoch, compared with the replica set's record",
        Acts,
        "unacknowledged transactions are cut from its binary log before it starts, and saved (`vtctl lost list`); if they cannot be cut, its data is replaced by a clone",
        "at once"
    ),
    class!(
        "F23",
        "an account statement that waits for an acknowledgement blocks all logins",
        "the heartbeat write waits for acknowledgements, and most ackers run but get no heartbeat from the primary",
        Acts,
        "failover; the same for a primary that is cut off from its ackers only",
        "{} ms after both are overdue",
        CUT_OFF_MS
    ),
    class!(
        "",
        "acknowledgements do not arrive, on a link that flaps or loses one direction",
        "the heartbeat write waits for them, although enough ackers have received it",
        Acts,
        "failover",
        "{} ms",
        UNACKNOWLEDGED_MS
    ),
    class!(
        "",
        "an acker stops replicating while its agent answers",
        "it receives nothing",
        Acts,
        "it is removed from the ackers once its agent confirms that it has stopped acknowledging",
        "{} ms; each step {} ms",
        LOST_MS,
        STEP_MS
    ),
    class!(
        "",
        "a host needs maintenance",
        "an operator drains it",
        Acts,
        "its primaries switch over if a replica can take over, otherwise `blocked` says what is missing; in a failover its tablets are the last choice",
        "{} ms for a switchover, not again within {} ms",
        SWITCHOVER_MS,
        HANDOVER_PAUSE_MS
    ),
    class!(
        "",
        "a primary's mysqld is being stopped",
        "its guard was asked to stop (`systemctl stop vt-mysqld`)",
        Acts,
        "the guard waits for a switchover and then shuts mysqld down cleanly; if no replica can take over, or on a second request, it kills mysqld",
        "10 s"
    ),
    class!(
        "",
        "many primaries are silent at the same time",
        "more than 30 % of four or more replica sets, apart from those of one lost cell",
        Acts,
        "the coordinator suspects its own network, so silence starts no failover; an exit of mysqld still does",
        "{} ms",
        MASS_FAILURE_HOLD_MS
    ),
    class!(
        "",
        "a replica replicates from the wrong source",
        "the agent sees it",
        Acts,
        "host and port are changed once its applier runs; its relay log is kept",
        "at once"
    ),
    class!(
        "",
        "an acker may have lost writes that it acknowledged",
        "since it last caught up its host restarted, its disk failed, or its data were replaced",
        Acts,
        "a failover does not count its answer until it has caught up",
        "until then"
    ),
    class!(
        "",
        "the only tablet that could acknowledge needs a clone",
        "commits wait, no acker replicates, and a tablet reports that it needs a clone",
        Acts,
        "the primary's mysqld is restarted, because CLONE waits for the waiting commits; it accepts writes when the cloned tablet acknowledges",
        "{} ms",
        WAITING_MS
    ),
    class!(
        "",
        "two tablets have the same server id",
        "server ids are computed from aliases, and may collide",
        Shown,
        "the second tablet is refused when it registers, and its agent reports that; an id that was set by hand is not detected",
        "at once"
    ),
    class!(
        "",
        "a tablet's data differs, but it has no errant transaction",
        "a comparison of its rows with the primary's",
        Shown,
        "a finding; the tablet is the last choice in a failover",
        "about a week"
    ),
    class!(
        "",
        "space runs low",
        "`vt_agent_disk_free_bytes`",
        Shown,
        "an alert; with backups, binary logs are purged early, even unarchived ones",
        "none"
    ),
];

/// The class's time limit as text, with its numbers filled in.
fn bound(class: &Class) -> String {
    let numbers = class.bounds_ms.iter();
    numbers.fold(class.bound.to_owned(), |text, ms| {
        text.replacen("{}", &ms.to_string(), 1)
    })
}

/// The table of failure classes for the manual, as Markdown.
pub fn as_markdown() -> String {
    let mut text = String::from(
        "| class | failure | evidence | answer | action | bound |\n|---|---|---|---|---|---|\n",
    );
    for class in CLASSES {
        let answer = match class.answer {
            Acts => "acts",
            Shown => "shown",
            NotNoticed => "not noticed",
        };
        text.push_str(&format!(
            "| {} | {} | {} | {answer} | {} | {} |\n",
            class.number,
            class.name,
            class.evidence,
            class.action,
            bound(class)
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_classes_f1_to_f23_are_all_listed_in_order() {
        let numbered: Vec<&str> = CLASSES
            .iter()
            .map(|class| class.number)
            .filter(|number| !number.is_empty())
            .collect();
        let wanted: Vec<String> = (1..=23).map(|number| format!("F{number}")).collect();
        assert_eq!(numbered, wanted);
    }

    #[test]
    fn each_failure_class_description_has_one_placeholder_per_time_limit() {
        for class in CLASSES {
            let places = class.bound.matches("{}").count();
            assert_eq!(places, class.bounds_ms.len(), "{}", class.name);
        }
        assert!(as_markdown().contains("| 1000 ms of silence |"));
    }
}
