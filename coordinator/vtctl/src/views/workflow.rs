//! Workflows as `vtctl workflow` shows them.

use serde::{Deserialize, Serialize, Serializer};
use vt_proto::{
    text::{bytes_text, duration_text},
    wire::{self, SwitchVerification as Verification, workflow::Kind},
    workflow::{Phase, UNVERIFIED, WorkflowState, progress_text},
};

use crate::{output, when};

#[derive(Clone, Debug, Serialize)]
pub struct Workflow {
    pub name: String,
    #[serde(serialize_with = "as_word")]
    pub state: WorkflowState,
    #[serde(skip)]
    pub phase: Phase,
    #[serde(flatten)]
    pub record: Record,
    pub rows_done: u64,
    pub rows_total: u64,
    pub bytes_total: u64,
    pub remaining_ms: Option<u64>,
    pub lag_ms: Option<u64>,
    pub waits_for: Option<String>,
    /// How long the workflow's last cut-over (switch) kept the tables locked.
    pub locked_ms: Option<u64>,
    /// Whether the last requested comparison found the workflow's source and target tables equal.
    pub compared: bool,
    /// The state of the check that follows the workflow's last cut-over (switch).
    #[serde(serialize_with = "as_optional_word")]
    pub verification: Verification,
    #[serde(skip)]
    pub progress: String,
}

/// A workflow's record as the coordinators store it, without the vschemas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub id: u64,
    pub keyspace: String,
    pub statement: Option<String>,
    pub shards: Option<u32>,
    /// For a split or merge: the old shards and the new ones.
    #[serde(default)]
    pub split: Option<[Vec<String>; 2]>,
    #[serde(default, rename = "move")]
    pub moved: Option<Moved>,
    pub phase: String,
    pub switched: bool,
    pub switch_wanted: bool,
    pub switch_failure: Option<String>,
    pub error: Option<String>,
    pub pace: String,
    pub created_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moved {
    pub ranges: Vec<String>,
    pub from: String,
    pub to: String,
    pub method: String,
    pub to_keyspace: Option<String>,
    pub tables: Vec<String>,
}

fn unless_empty(text: String) -> Option<String> {
    Some(text).filter(|it| !it.is_empty())
}

fn as_word<S: Serializer>(state: &WorkflowState, out: S) -> Result<S::Ok, S::Error> {
    out.collect_str(state)
}

fn verification_word(it: Verification) -> Option<String> {
    (it != Verification::None).then(|| format!("{it:?}").to_lowercase())
}

fn as_optional_word<S: Serializer>(it: &Verification, out: S) -> Result<S::Ok, S::Error> {
    verification_word(*it).serialize(out)
}

impl From<wire::Workflow> for Record {
    fn from(it: wire::Workflow) -> Self {
        let (phase, pace) = (format!("{:?}", it.phase()), format!("{:?}", it.pace()));
        let (mut moved, mut split) = (None, None);
        let (statement, shards) = match it.kind {
            Some(Kind::MoveShards(it)) => {
                let method = format!("{:?}", it.method()).to_lowercase();
                moved = Some(Moved {
                    ranges: it.ranges,
                    from: it.from,
                    to: it.to,
                    method,
                    to_keyspace: unless_empty(it.to_keyspace),
                    tables: it.tables,
                });
                (None, None)
            }
            Some(Kind::AlterTable(change)) => (Some(change.text()), None),
            Some(Kind::ShardKeyspace(it)) if it.is_split => {
                split = Some([it.shards_before, it.ranges]);
                (None, None)
            }
            Some(Kind::ShardKeyspace(sharding)) => (None, Some(sharding.shards)),
            None => (None, None),
        };
        Self {
            id: it.id,
            keyspace: it.keyspace,
            statement,
            shards,
            moved,
            split,
            phase: phase.to_lowercase(),
            switched: it.switched,
            switch_wanted: it.switch_wanted,
            switch_failure: unless_empty(it.switch_failure),
            error: unless_empty(it.error),
            pace: pace.to_lowercase(),
            created_ms: it.created_ms,
        }
    }
}

impl Record {
    fn change(&self) -> Option<String> {
        let of_move = |it: &Moved| match &it.to_keyspace {
            Some(keyspace) => format!("move {} to keyspace {keyspace}", it.tables.join(", ")),
            None => format!(
                "move {} from {} to {}, by a {}",
                it.ranges.join(", "),
                it.from,
                it.to,
                it.method
            ),
        };
        let of_split = |[old, new]: &[Vec<String>; 2]| {
            format!("replace {} by {}", old.join(", "), new.join(", "))
        };
        let of_sharding = self
            .shards
            .map(|it| format!("divide the keyspace into {it} shards"));
        let others = [
            self.moved.as_ref().map(of_move),
            self.split.as_ref().map(of_split),
            of_sharding,
        ];
        self.statement
            .clone()
            .or(others.into_iter().flatten().next())
    }
}

impl From<wire::WorkflowView> for Workflow {
    fn from(view: wire::WorkflowView) -> Self {
        let (state, progress) = (view.state(), progress_text(&view));
        let (record, report) = (
            view.workflow.unwrap_or_default(),
            view.progress.unwrap_or_default(),
        );
        Self {
            name: view.name,
            state,
            phase: record.phase(),
            compared: report.diff == record.diff,
            verification: if record.error.starts_with(UNVERIFIED) {
                Verification::Failed
            } else {
                report.verification()
            },
            record: record.into(),
            rows_done: report.rows_done,
            rows_total: report.rows_total,
            bytes_total: report.bytes_total,
            remaining_ms: report.remaining_ms,
            lag_ms: (!view.is_outdated).then_some(report.lag_ms),
            waits_for: unless_empty(report.waits_for),
            locked_ms: Some(report.locked_ms).filter(|it| *it > 0),
            progress,
        }
    }
}

impl Workflow {
    pub fn is_finished(&self) -> bool {
        self.phase == Phase::Finished
    }

    /// Whether the workflow can cut over to its new tables immediately.
    pub fn is_ready(&self) -> bool {
        self.state == WorkflowState::Ready
    }

    /// Whether the verification of the workflow's last switch is unfinished or has failed.
    pub fn is_unverified(&self) -> bool {
        match self.verification {
            Verification::Interrupted => self.phase == Phase::Cleaning,
            other => matches!(other, Verification::Running | Verification::Failed),
        }
    }

    /// A one-line progress summary, shown while a command waits for the workflow.
    pub fn line(&self) -> String {
        let failure = self
            .record
            .switch_failure
            .as_ref()
            .map(|it| format!("the last switch failed: {it}"));
        let details = [
            unless_empty(self.progress.clone()),
            self.waits_for.clone(),
            failure,
        ];
        let details = details.into_iter().flatten().map(|it| format!("; {it}"));
        format!(
            "{} is {}{}",
            self.name,
            self.state,
            String::from_iter(details)
        )
    }

    pub fn next_step(&self) -> Option<String> {
        use WorkflowState::{Ready, Stopped, Switched, SwitchedBack};
        let name = &self.name;
        Some(match (&self.state, self.record.switched) {
            (Stopped, switched) if self.verification == Verification::Failed => format!(
                "repair the rows; then `vtctl workflow {} {} --force` drops the tables that are not in use",
                if switched { "complete" } else { "cancel" },
                self.record.id
            ),
            (Stopped, false) => {
                format!("`vtctl workflow resume {name}`, or `vtctl workflow cancel {name}`")
            }
            (Stopped, true) => {
                format!("`vtctl workflow resume {name}`, or `vtctl workflow complete {name}`")
            }
            (Ready | SwitchedBack, _) if !self.record.switch_wanted => {
                format!("`vtctl workflow switch {name}`, or `vtctl workflow cancel {name}`")
            }
            (Switched, _) if let Some(Moved { from, .. }) = &self.record.moved => format!(
                "`vtctl workflow complete {name}` drops the copy on {from}; until then `vtctl workflow back {name}` returns to it"
            ),
            (Switched, _) => format!(
                "`vtctl workflow complete {name}` drops the old tables; until then `vtctl workflow back {name}` returns to them"
            ),
            _ => return None,
        })
    }

    pub fn text(&self) -> String {
        let record = &self.record;
        let is_running = self.phase == Phase::Running && record.error.is_none();
        let items = [
            (
                "workflow",
                Some(format!("{} (id {})", self.name, record.id)),
            ),
            ("change", record.change()),
            ("started", Some(when::text(record.created_ms))),
            ("state", Some(self.state.to_string())),
            ("progress", unless_empty(self.progress.clone())),
            (
                "size",
                (self.bytes_total > 0).then(|| format!("about {}", bytes_text(self.bytes_total))),
            ),
            (
                "lag",
                is_running.then(|| self.lag_ms.map_or("unknown".to_owned(), duration_text)),
            ),
            (
                "pace",
                Some(record.pace.clone()).filter(|it| it != "normal"),
            ),
            ("waits for", self.waits_for.clone()),
            (
                "switch",
                record
                    .switch_wanted
                    .then(|| "as soon as it is ready".to_owned()),
            ),
            ("last attempt", record.switch_failure.clone()),
            (
                "last switch",
                self.locked_ms
                    .map(|it| format!("locked the tables for {}", duration_text(it))),
            ),
            ("verification", verification_word(self.verification)),
            ("error", record.error.clone()),
            ("next", self.next_step()),
        ];
        output::list(&Vec::from_iter(
            items
                .into_iter()
                .filter_map(|(label, value)| Some((label, value?))),
        ))
    }
}

pub fn table(workflows: &[Workflow]) -> String {
    if workflows.is_empty() {
        return "there are no workflows".to_owned();
    }
    let row = |it: &Workflow| {
        let note = it
            .record
            .error
            .as_ref()
            .or(it.waits_for.as_ref())
            .or(it.record.switch_failure.as_ref());
        [
            it.record.id.to_string(),
            it.name.clone(),
            it.state.to_string(),
            it.progress.clone(),
            note.cloned().unwrap_or_default(),
        ]
    };
    output::table(
        ["ID", "NAME", "STATE", "PROGRESS", "WAITS FOR"],
        workflows.iter().map(row),
    )
}
