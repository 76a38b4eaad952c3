//! Explains the last change of a replica set's primary, or the change that started a given epoch. The explanation is a
//! pure function of the audit log's events and the replica set's current state.

use serde::Serialize;
use vt_proto::{
    audit::{EventKind, EvidenceName},
    wire::{self, Evidence},
};

use super::{event::Event, replica_set::ReplicaSet};

mod text;

/// The maximum number of later events shown with a change of primary. `vtctl events` shows the rest.
const LATER_EVENTS_MAX: usize = 8;
/// The kinds of event that begin a change of primary.
const BEGINNINGS: [EventKind; 8] = [
    EventKind::FailoverForm,
    EventKind::FailoverRevoke,
    EventKind::FailoverRaise,
    EventKind::FailoverForced,
    EventKind::SwitchoverAsked,
    EventKind::SwitchoverDisk,
    EventKind::SwitchoverLoad,
    EventKind::SwitchoverDrain,
];
/// The kind of event that ends a change of primary.
const OPEN: EventKind = EventKind::FailoverOpen;
const TAKEN_BACK: EventKind = EventKind::SwitchoverTakenBack;
/// The timed phases of a change of primary, in order: the name in the evidence, a short name and a description.
const PHASES: [(EvidenceName, &str, &str); 6] = [
    (
        EvidenceName::DetectMs,
        "detect",
        "from the first sign of trouble until the decision",
    ),
    (
        EvidenceName::SwitchingMs,
        "switch",
        "until the old primary had stopped writes and the new one had caught up",
    ),
    (
        EvidenceName::PromiseMs,
        "promise",
        "until enough replicas had detached to account for every acknowledged write",
    ),
    (
        EvidenceName::DrainMs,
        "drain",
        "until the new primary had applied its relay log",
    ),
    // Older versions timed two failover phases as one: detaching the replicas, and applying the relay log.
    (
        EvidenceName::RevokingMs,
        "revoke",
        "promise and drain together",
    ),
    (
        EvidenceName::EstablishingMs,
        "open",
        "until the first write of the new epoch was acknowledged",
    ),
];
/// Event evidence that `vtctl why` prints elsewhere, and so leaves out of its list of observations.
const TOLD_ELSEWHERE: [EvidenceName; 5] = [
    EvidenceName::Step,
    EvidenceName::Trigger,
    EvidenceName::Epoch,
    EvidenceName::PrimaryBefore,
    EvidenceName::PrimaryAfter,
];

/// The output of `vtctl why` for one replica set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Why {
    pub replica_set: String,
    pub epoch: u64,
    pub phase: &'static str,
    pub primary: Option<String>,
    pub serving: bool,
    /// The change of primary; `None` if no event records one.
    pub change: Option<Change>,
    /// Why the explanation is missing or incomplete.
    pub note: Option<String>,
    pub now: Vec<Waiting>,
}

/// One change of the primary, or an attempt at one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Change {
    /// "first primary", "failover", "switchover" or "restored".
    pub kind: &'static str,
    pub outcome: ChangeOutcome,
    /// The epoch (the primary's term) that the change begins. For a rolled-back change, the epoch of the attempt.
    pub epoch: Option<u64>,
    pub from: Option<String>,
    pub to: Option<String>,
    pub because: String,
    /// The observations that led to the change.
    pub seen: Vec<Evidence>,
    pub phases: Vec<Phase>,
    /// The time from the first sign of trouble to the end of the change, or to its newest event.
    pub total_ms: u64,
    pub decided: Vec<TimedEvent>,
    pub later: Vec<TimedEvent>,
    /// The number of audit events after the change of primary that are not shown.
    pub later_left_out: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeOutcome {
    Open,
    TakenBack,
    /// Another change of primary began before this one had finished.
    Overtaken,
    UnderWay,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Phase {
    pub name: &'static str,
    pub ms: u64,
    pub what: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TimedEvent {
    pub sequence: u64,
    pub time: String,
    /// The time from the first decision of the change of primary to this event.
    pub after_ms: u64,
    pub kind: String,
    pub message: String,
}

/// A replica set or tablet that is blocked, and the reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Waiting {
    pub who: String,
    pub why: String,
}

/// The events of one change of primary.
struct ChangeEvents<'a> {
    events: Vec<&'a wire::EventView>,
    /// Whether the change's first event is still in the audit log.
    has_beginning: bool,
    overtaken: bool,
}

/// Explains the last change of primary, or the one that began `epoch`. `events` are those of this replica set, oldest
/// first. `oldest` is the number of the oldest event in the whole audit log.
pub fn explain(
    set: &ReplicaSet,
    events: &[wire::EventView],
    oldest: u64,
    epoch: Option<u64>,
) -> Why {
    let stories = stories(events);
    let story = match epoch {
        None => stories.last(),
        Some(epoch) => begun(&stories, epoch),
    };
    let change = story.map(|story| change(set, story, events));
    let is_cut = story.is_none_or(|story| !story.has_beginning);
    Why {
        replica_set: set.name.clone(),
        epoch: set.epoch,
        phase: set.phase,
        primary: set.primary.clone(),
        serving: set.serving,
        note: is_cut.then(|| note(set, epoch, oldest, story.is_some())),
        change,
        now: waiting(set),
    }
}

/// Finds the change of primary that began `epoch`, or else the last one that was attempted during that epoch.
fn begun<'a, 'b>(stories: &'b [ChangeEvents<'a>], epoch: u64) -> Option<&'b ChangeEvents<'a>> {
    let of_epoch = || stories.iter().rev().filter(|it| it.epoch() == Some(epoch));
    let taken_back = |it: &&ChangeEvents<'_>| it.outcome() == ChangeOutcome::TakenBack;
    of_epoch()
        .find(|it| !taken_back(it))
        .or_else(|| of_epoch().next())
}

fn stories(events: &[wire::EventView]) -> Vec<ChangeEvents<'_>> {
    let mut stories: Vec<ChangeEvents<'_>> = Vec::new();
    let mut is_under_way = false;
    for event in events {
        let kind = kind(event);
        // A `FailoverRaise` event during a failover only raises its epoch, and does not start a new change of primary.
        let goes_on = is_under_way && kind == EventKind::FailoverRaise;
        if BEGINNINGS.iter().any(|first| kind == *first) && !goes_on {
            if let Some(last) = stories.last_mut() {
                last.overtaken = is_under_way;
            }
            stories.push(ChangeEvents {
                events: vec![event],
                has_beginning: true,
                overtaken: false,
            });
            is_under_way = true;
            continue;
        }
        let is_part = kind.starts_with("failover.") || kind.starts_with("switchover.");
        if stories.is_empty() && is_part {
            stories.push(ChangeEvents {
                events: Vec::new(),
                has_beginning: false,
                overtaken: false,
            });
            is_under_way = true;
        }
        if let Some(last) = stories.last_mut().filter(|_| is_under_way) {
            last.events.push(event);
            is_under_way = kind != OPEN && kind != TAKEN_BACK;
        }
    }
    stories
}

impl ChangeEvents<'_> {
    fn outcome(&self) -> ChangeOutcome {
        match self.events.last().map(|event| kind(event)) {
            Some(kind) if kind == OPEN => ChangeOutcome::Open,
            Some(kind) if kind == TAKEN_BACK => ChangeOutcome::TakenBack,
            _ if self.overtaken => ChangeOutcome::Overtaken,
            _ => ChangeOutcome::UnderWay,
        }
    }

    /// The value of the named evidence in the last event of this change of primary that has it.
    fn said(&self, name: EvidenceName) -> Option<&str> {
        let mut newest = self.events.iter().rev();
        newest.find_map(|event| said(event, name))
    }

    /// The value of the named evidence in the first event that has it. Needed for the previous primary, because the
    /// final event already gives the new primary under that name.
    fn said_first(&self, name: EvidenceName) -> Option<&str> {
        self.events.iter().find_map(|event| said(event, name))
    }

    /// The change's epoch, from the evidence. For events of older versions, it is parsed from the message.
    fn epoch(&self) -> Option<u64> {
        let said = self
            .said(EvidenceName::Epoch)
            .and_then(|epoch| epoch.parse().ok());
        said.or_else(|| {
            let mut newest = self.events.iter().rev();
            newest.find_map(|event| {
                let message = &event.event.as_ref()?.message;
                let (_, rest) = message.split_once("primary of epoch ")?;
                let digits: String = rest.chars().take_while(char::is_ascii_digit).collect();
                digits.parse().ok()
            })
        })
    }
}

fn change(set: &ReplicaSet, story: &ChangeEvents<'_>, events: &[wire::EventView]) -> Change {
    let first = story.events.first().copied();
    let last = story.events.last().copied();
    let began_ms = first.map_or(0, time_ms);
    let detect_ms: u64 = first
        .and_then(|event| said(event, EvidenceName::DetectMs)?.parse().ok())
        .unwrap_or(0);
    let epoch = story.epoch();
    let finished = |epoch: u64| {
        let mut history = set.history.iter();
        let found = history.find(|finished| finished.epoch == epoch);
        found.map(|finished| finished.primary.clone())
    };
    let (known_from, known_to) = match epoch {
        Some(epoch) if epoch == set.epoch => (finished(epoch - 1), set.primary.clone()),
        Some(epoch) => (finished(epoch.saturating_sub(1)), finished(epoch)),
        None => (None, None),
    };
    let owned = |said: Option<&str>| said.map(str::to_owned);
    let later = events.iter().filter(|event| {
        last.is_some_and(|last| event.sequence > last.sequence) && !story.overtaken
    });
    let later: Vec<TimedEvent> = later.map(|event| step(event, began_ms)).collect();
    let mut steps = later.into_iter();
    let told: Vec<TimedEvent> = steps.by_ref().take(LATER_EVENTS_MAX).collect();
    Change {
        kind: first.map_or("change", |event| match kind(event) {
            kind if kind == EventKind::FailoverForm => "first primary",
            kind if kind == EventKind::FailoverRaise => "restored",
            kind if kind.starts_with("switchover.") => "switchover",
            _ => "failover",
        }),
        outcome: story.outcome(),
        epoch,
        from: owned(story.said_first(EvidenceName::PrimaryBefore)).or(known_from),
        to: owned(story.said(EvidenceName::PrimaryAfter)).or(known_to),
        because: first.map_or_else(String::new, message),
        seen: story.events.iter().flat_map(|event| seen(event)).collect(),
        phases: phases(story),
        total_ms: detect_ms + last.map_or(0, time_ms).saturating_sub(began_ms),
        decided: story.events.iter().map(|it| step(it, began_ms)).collect(),
        later: told,
        later_left_out: steps.count(),
    }
}

fn phases(story: &ChangeEvents<'_>) -> Vec<Phase> {
    let in_parts = story.said(EvidenceName::PromiseMs).is_some();
    let measured = PHASES
        .iter()
        .filter(|(key, ..)| !(in_parts && *key == EvidenceName::RevokingMs));
    measured
        .filter_map(|(key, name, what)| {
            let ms = story.said(*key)?.parse().ok()?;
            Some(Phase { name, ms, what })
        })
        .collect()
}

fn seen(event: &wire::EventView) -> Vec<Evidence> {
    let all = Event::from(event.clone()).evidence.into_iter();
    all.filter(|it| {
        !it.name.ends_with("_ms") && !TOLD_ELSEWHERE.iter().any(|name| it.name == *name)
    })
    .collect()
}

fn step(event: &wire::EventView, began_ms: u64) -> TimedEvent {
    let Event {
        sequence,
        time,
        kind,
        message,
        ..
    } = Event::from(event.clone());
    TimedEvent {
        sequence,
        time,
        after_ms: time_ms(event).saturating_sub(began_ms),
        kind,
        message,
    }
}

/// Explains why the audit log lacks a change of primary, or has only its last events.
fn note(set: &ReplicaSet, epoch: Option<u64>, oldest: u64, has_end: bool) -> String {
    let forgotten = format!("the audit log only keeps events from number {oldest} on");
    if has_end {
        return format!("the start of this change is no longer recorded: {forgotten}");
    }
    match epoch {
        Some(epoch) if epoch > set.epoch => {
            format!(
                "epoch {epoch} has not started: the current epoch is {}",
                set.epoch
            )
        }
        Some(epoch) if oldest > 1 => {
            let mut history = set.history.iter();
            let primary = history.find(|finished| finished.epoch == epoch);
            let primary = primary.map_or_else(String::new, |finished| {
                format!("; its primary was {}", finished.primary)
            });
            format!("the events of epoch {epoch} are no longer recorded: {forgotten}{primary}")
        }
        Some(epoch) => {
            format!("there are no events for epoch {epoch}: the primary did not change in it")
        }
        None if oldest > 1 => {
            format!(
                "the last change is no longer recorded: {forgotten}; the primary has not changed since"
            )
        }
        None => "the primary has never changed".to_owned(),
    }
}

/// Lists the replica set and tablets that are blocked now, with the reasons.
fn waiting(set: &ReplicaSet) -> Vec<Waiting> {
    let of_set = set.blocked.iter().map(|why| Waiting {
        who: format!("replica set {}", set.name),
        why: why.clone(),
    });
    let of_tablets = set.tablets.iter().filter_map(|tablet| {
        let silent = (!tablet.connected).then(|| "its agent is not connected".to_owned());
        let why: Vec<String> = silent.into_iter().chain(tablet.trouble()).collect();
        (!why.is_empty()).then(|| Waiting {
            who: tablet.alias.clone(),
            why: why.join("; "),
        })
    });
    of_set.chain(of_tablets).collect()
}

fn kind(event: &wire::EventView) -> &str {
    event.event.as_ref().map_or("", |event| &event.kind)
}

fn message(event: &wire::EventView) -> String {
    let event = event.event.as_ref();
    event.map_or_else(String::new, |event| event.message.clone())
}

fn time_ms(event: &wire::EventView) -> u64 {
    event.event.as_ref().map_or(0, |event| event.time_unix_ms)
}

fn said(event: &wire::EventView, name: EvidenceName) -> Option<&str> {
    let mut evidence = event.event.as_ref()?.evidence.iter();
    let found = evidence.find(|evidence| evidence.name == name)?;
    Some(&found.value)
}

#[cfg(test)]
mod tests;
