//! Reads the binary logs for a forced move to another region: where the kept transactions end, which atomic commits lie
//! around that point, and the transactions that the old region has beyond it. It changes no binary log.

use std::{
    fs::{self, File},
    io::{BufWriter, Write},
    path::{Path, PathBuf},
};

use anyhow::{Context, ensure};
use vt_proto::{
    atomic_commit::XaStep,
    gtid::GtidSet,
    wire::{BinlogPlace, CommitStep, CommitSteps, KeptEnd, ReadCommitSteps, commit_step::Kind},
};
use vt_store::StepReader;
use vt_wire::binlog::MAGIC;

use super::{
    METADATA_FILE, Metadata, TAIL_FILE, binlog_files,
    transactions::{Transaction, Transactions},
};
use crate::guard::{sync_parent, write_durably};

/// The most steps in one answer, which must fit into a message.
const STEPS_MAX: usize = 10_000;
/// The name of a directory of saved transactions, after the epoch.
const DIRECTORY_SUFFIX: &str = "-forced-move";

/// The files from the last one that begins with a transaction for which `is_before` holds, or else all.
fn files_from(
    mysql_dir: &Path,
    is_before: impl Fn(&Transaction) -> bool,
) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = binlog_files::list(mysql_dir)?;
    for (index, path) in files.iter().enumerate().rev() {
        if Transactions::open(path)?
            .next_one()?
            .is_some_and(|it| is_before(&it))
        {
            return Ok(files.split_off(index));
        }
    }
    Ok(files)
}

pub fn kept_end(mysql_dir: &Path, kept: &GtidSet) -> anyhow::Result<KeptEnd> {
    let mut end = KeptEnd::default();
    for path in files_from(mysql_dir, |it| it.is_in(kept))? {
        let mut file = Transactions::open(&path)?;
        while let Some(transaction) = file.next_one()? {
            if !transaction.is_in(kept) {
                end.next_us = transaction.time_us;
                return Ok(end);
            }
            end.last_kept_us = transaction.time_us;
        }
    }
    Ok(end)
}

pub fn commit_steps(mysql_dir: &Path, asked: &ReadCommitSteps) -> anyhow::Result<CommitSteps> {
    let name = |path: &Path| {
        path.file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned()
    };
    let mut files = files_from(mysql_dir, |it| it.time_us < asked.from_us)?;
    let mut start = asked.start.as_ref();
    if let Some(BinlogPlace { file, .. }) = start {
        let index = files.iter().position(|it| name(it) == *file);
        files.drain(..index.with_context(|| format!("the binary log {file} has been purged"))?);
    }
    let mut found = CommitSteps::default();
    for path in files {
        let mut file = Transactions::open(&path)?;
        file.offset = start.take().map_or(file.offset, |it| it.offset);
        while let Some(transaction) = file.next_one()? {
            if transaction.time_us > asked.until_us {
                return Ok(found);
            }
            if found.steps.len() == STEPS_MAX {
                let (file, offset) = (name(&path), transaction.offset);
                found.rest = Some(BinlogPlace { file, offset });
                return Ok(found);
            }
            if transaction.time_us >= asked.from_us {
                found.steps.extend(step_of(&mut file, &transaction)?);
            }
        }
    }
    Ok(found)
}

fn step_of(
    file: &mut Transactions,
    transaction: &Transaction,
) -> anyhow::Result<Option<CommitStep>> {
    let mut steps = StepReader::new(&file.format);
    file.each_event(transaction, |it| Ok(steps.read(it)?))?;
    let (id, kind, sets) = match steps.take_found() {
        Some((id, XaStep::Prepare { decider })) => (id, Kind::Prepare, vec![decider]),
        Some((id, XaStep::Commit { decider })) => (id, Kind::Commit, vec![decider]),
        Some((id, XaStep::Decision { participants, .. })) => (id, Kind::Decision, participants),
        Some((id, XaStep::Rollback)) => (id, Kind::Rollback, Vec::new()),
        None => return Ok(None),
    };
    let mut gtid = GtidSet::new();
    transaction.add_to(&mut gtid);
    Ok(Some(CommitStep {
        id: id.to_string(),
        kind: kind.into(),
        replica_sets: sets.iter().map(ToString::to_string).collect(),
        time_us: transaction.time_us,
        gtid: gtid.to_string(),
    }))
}

/// Copies the transactions that are not in `kept` into a directory of `lost_dir`, and returns them. An earlier copy for
/// the same epoch is replaced only by one that has all of its transactions.
pub fn save_lost(
    (mysql_dir, lost_dir): (&Path, &Path),
    kept: &GtidSet,
    epoch: u64,
) -> anyhow::Result<GtidSet> {
    let directory = lost_dir.join(format!("{epoch}{DIRECTORY_SUFFIX}"));
    let unfinished = lost_dir.with_extension("unfinished");
    let copied = copy_lost(mysql_dir, kept, &unfinished);
    let saved = copied.and_then(|gtids| {
        let earlier = crate::mysqld::lost::list(lost_dir).kept.into_iter();
        let mut earlier = earlier.filter(|it| Path::new(&it.directory) == directory);
        let earlier = earlier.next().map(|it| it.gtids).unwrap_or_default();
        if earlier.contains(&gtids) {
            return Ok(earlier);
        }
        ensure!(
            gtids.contains(&earlier),
            "binary logs were purged after {} was saved: move that directory away, and try again",
            directory.display()
        );
        keep(&unfinished, &directory, &gtids, epoch)?;
        Ok(gtids)
    });
    // It is gone after a success, and must not fill the disk after a failure.
    drop(fs::remove_file(&unfinished));
    saved
}

/// The directory in which [`save_lost`] has saved all of these transactions, if any.
pub(super) fn saved_in(lost_dir: &Path, gtids: &GtidSet) -> Option<PathBuf> {
    let saved = crate::mysqld::lost::list(lost_dir).kept.into_iter();
    saved
        .filter(|it| it.directory.ends_with(DIRECTORY_SUFFIX) && it.gtids.contains(gtids))
        .map(|it| PathBuf::from(it.directory))
        .find(|it| it.join(TAIL_FILE).is_file())
}

fn copy_lost(mysql_dir: &Path, kept: &GtidSet, target: &Path) -> anyhow::Result<GtidSet> {
    let copy =
        File::create(target).with_context(|| format!("cannot create {}", target.display()))?;
    let (mut copy, mut gtids) = (BufWriter::new(copy), GtidSet::new());
    for path in files_from(mysql_dir, |it| it.is_in(kept))? {
        let mut file = Transactions::open(&path)?;
        while let Some(transaction) = file.next_one()? {
            if transaction.is_in(kept) {
                continue;
            }
            if gtids.is_empty() {
                copy.write_all(&[&MAGIC[..], &file.format].concat())?;
            }
            transaction.add_to(&mut gtids);
            file.each_event(&transaction, |it| Ok(copy.write_all(it)?))?;
        }
    }
    copy.into_inner()?.sync_all()?;
    Ok(gtids)
}

fn keep(copy: &Path, directory: &Path, gtids: &GtidSet, epoch: u64) -> anyhow::Result<()> {
    let metadata = Metadata {
        epoch,
        server_uuid: "",
        gtids: gtids.to_string(),
        transactions: gtids.count(),
        binlog_file: "",
        offset: 0,
        length_bytes: fs::metadata(copy)?.len(),
        cut_at_utc: chrono::Utc::now().to_rfc3339(),
    };
    fs::create_dir_all(directory)?;
    fs::rename(copy, directory.join(TAIL_FILE))?;
    write_durably(
        &directory.join(METADATA_FILE),
        &serde_json::to_vec_pretty(&metadata)?,
    )?;
    directory.ancestors().take(2).try_for_each(sync_parent)?;
    Ok(())
}
