//! Starts a new group of one member, from a backup or from a surviving member's data. The core computes the initial
//! state.

mod offers;

use std::{
    fs,
    io::{IsTerminal as _, Write as _},
    path::Path,
};

use anyhow::{Context, anyhow, bail};
use tokio::sync::{mpsc, oneshot};
use vt_coordinator_core::{
    consensus::{
        peer::Stored,
        recovery::{replayed, restored},
    },
    log::{codec, format, state::State},
};
use vt_proto::{
    backup::Backup,
    epoch::Revision,
    topology::{Coordinator, Standing},
};

pub use self::offers::Gathering;
use crate::{
    config::Config,
    first_start::is_of,
    node,
    storage::{DiskStorage, Storage as _},
};

/// The capacity of the queue of restore requests. A member accepts only one restore.
const WANTED_MAX: usize = 1;
/// The file in the data directory that has the revision of the restored backup, until the member's first start.
const RESTORED_FILE: &str = "restored-as-of";

/// A request to start a new coordinator group from this topology, sent to a member that is in no group.
pub struct Wanted {
    pub state: State,
    /// Receives the log index at which the new group starts, or the reason for a refusal.
    pub answer: oneshot::Sender<Result<u64, String>>,
}

/// The sender for restore requests. It is closed as soon as the member is in a group.
pub type Restores = mpsc::Sender<Wanted>;

/// Creates the channel for restore requests.
pub fn wishes() -> (Restores, mpsc::Receiver<Wanted>) {
    mpsc::channel(WANTED_MAX)
}

/// This member's record, for when it starts a group of one.
pub fn alone(config: &Config, directory_id: &str) -> Coordinator {
    Coordinator {
        id: config.member_id,
        address: config.members[&config.member_id].clone(),
        directory_id: directory_id.to_owned(),
        standing: Standing::Voter,
        formats: format::NEWEST,
    }
}

/// The initial state of a new group from a topology backup, or the reason for a refusal.
pub fn from_backup(old: State, me: Coordinator, cluster: &str) -> Result<State, String> {
    if !is_of(&old.cluster_id, cluster) {
        return Err(format!(
            "the backup is of cluster {}, but this coordinator is configured for {cluster:?}: correct cluster in its configuration",
            old.cluster_id
        ));
    }
    let restored = restored(old, me, "restored from a backup", node::now().unix_ms);
    restored.map_err(|error| error.to_string())
}

/// Restores a topology backup into the empty data directory of a stopped member.
pub fn restore(config: &Config, backup: &Path) -> anyhow::Result<()> {
    let bytes = fs::read(backup).with_context(|| format!("cannot read {}", backup.display()))?;
    let read = Backup::from_bytes(&bytes).with_context(|| backup.display().to_string())?;
    let old = codec::decode_state(&read.state).with_context(|| backup.display().to_string())?;
    let mut storage = DiskStorage::open_checked(&config.data_dir, config.member_id)?;
    let identity = storage.identity().clone();
    if let Some(cluster_id) = identity.cluster_id {
        bail!(
            "{} is in cluster {cluster_id} and keeps its topology: give this coordinator an empty data_dir",
            config.data_dir.display()
        );
    }
    let me = alone(config, &identity.directory_id);
    let as_of = old.applied;
    let state = from_backup(old, me, &config.cluster).map_err(|why| anyhow!(why))?;
    let mut file = fs::File::create(config.data_dir.join(RESTORED_FILE))?;
    write!(file, "{as_of}").and_then(|()| file.sync_all())?;
    fs::File::open(&config.data_dir)?.sync_all()?;
    begin(config, &mut storage, &state)?;
    println!(
        "cluster {} continues at log index {}: start this coordinator, then add the others with `vtctl coordinator add HOST:PORT`",
        state.cluster_id, state.applied
    );
    Ok(())
}

/// The state that `restore` has stored, with the revision of its backup, if the member has not run since.
pub fn unstarted(
    data_dir: &Path,
    storage: &mut DiskStorage,
) -> anyhow::Result<Option<(State, Revision)>> {
    let path = data_dir.join(RESTORED_FILE);
    if storage.identity().cluster_id.is_none() || !path.exists() {
        return Ok(None);
    }
    let as_of = fs::read_to_string(&path)?.parse();
    let as_of = as_of.with_context(|| format!("{} is damaged", path.display()))?;
    let mut state = replayed(&storage.load()?)?;
    // It is stored again, and must not overwrite the stored one: a crash meanwhile would leave neither.
    state.applied += 1;
    Ok(Some((state, Revision(as_of))))
}

/// Call it before the member takes part in its group: its log must never be replaced by the first state again.
pub fn note_start(data_dir: &Path) -> std::io::Result<()> {
    let path = data_dir.join(RESTORED_FILE);
    if path.exists() {
        fs::remove_file(path)?;
        fs::File::open(data_dir)?.sync_all()?;
    }
    Ok(())
}

fn begin(config: &Config, storage: &mut DiskStorage, state: &State) -> anyhow::Result<()> {
    let bytes = codec::encode_state(state);
    let stored = Stored::bootstrap(vec![config.member_id], state.applied, bytes);
    storage.persist(&stored.into_batch())?;
    Ok(storage.bind(&state.cluster_id)?)
}

/// Makes this stopped member's data a group of one, after all other members were permanently lost.
pub fn recover(config: &Config, yes: bool) -> anyhow::Result<()> {
    let mut storage = DiskStorage::open_checked(&config.data_dir, config.member_id)?;
    let identity = storage.identity().clone();
    let Some(cluster_id) = identity.cluster_id else {
        bail!(
            "{} has not joined a group yet: there is nothing to recover; restore a backup instead (`vtctl coordinator restore`)",
            config.data_dir.display()
        );
    };
    let stored = storage.load()?;
    let last_term = stored
        .entries
        .last()
        .map_or(stored.start.term, |entry| entry.term);
    println!(
        "coordinator {} of cluster {cluster_id}: last log index {}, of term {last_term}",
        config.member_id,
        stored.last_index()
    );
    println!(
        "Recover only if the majority is permanently lost, and only the survivor with the highest term and, within it, the highest index.\n\
         First stop all other coordinators and empty their data directories: they join the new group as new members."
    );
    if !yes && !confirmed()? {
        bail!("nothing was changed: answer yes at a terminal, or give --yes");
    }
    let old = replayed(&stored).context("this member's stored data cannot be read")?;
    if old.cluster_id.is_empty() {
        bail!(
            "this member had just joined and has stored nothing of the topology: recover another one, or restore a backup \
             (`vtctl coordinator restore`)"
        );
    }
    let me = alone(config, &identity.directory_id);
    let why = "recovered from the loss of its majority";
    let state = restored(old, me, why, node::now().unix_ms)?;
    begin(config, &mut storage, &state)?;
    println!(
        "done: start this coordinator, then add the others with `vtctl coordinator add HOST:PORT`"
    );
    Ok(())
}

fn confirmed() -> anyhow::Result<bool> {
    if !std::io::stdin().is_terminal() {
        return Ok(false);
    }
    print!("Recover this coordinator? Type yes: ");
    std::io::stdout().flush()?;
    let mut line = String::new();
    std::io::stdin().read_line(&mut line)?;
    Ok(line.trim() == "yes")
}
