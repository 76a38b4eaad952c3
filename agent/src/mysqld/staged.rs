//! A restored data directory staged next to the tablet's own, and the two renames that swap it in. The previous data is
//! never deleted.

use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use prost::Message;
use tokio::sync::oneshot;
use vt_proto::{backups::RestoreFacts, epoch::Epoch, wire};

use super::{Layout, OWNER_FILE};
use super::{my_cnf::include_text, safe_settings::outside_data_directory};
use crate::guard::{sync_parent, write_durably};

/// Asks the supervisor to start mysqld on the staged data.
#[derive(Debug)]
pub struct Install {
    pub staged: Staged,
    pub epoch: Epoch,
    pub outcome: oneshot::Sender<Result<RestoreFacts, String>>,
}

/// The staged data directory of one restore.
#[derive(Clone, Debug)]
pub struct Staged {
    live: PathBuf,
    id: String,
}

fn beside(live: &Path, ending: &str) -> PathBuf {
    live.with_added_extension(ending)
}

/// The directories that an abandoned restore may have left behind.
pub fn leftovers(layout: &Layout) -> [PathBuf; 2] {
    ["staged", "staged.restoring"].map(|ending| beside(&layout.mysql_dir, ending))
}

impl Staged {
    pub fn new(layout: &Layout, id: &str) -> Self {
        Self {
            live: layout.mysql_dir.clone(),
            id: id.replace('/', "_"),
        }
    }

    pub fn dir(&self) -> PathBuf {
        beside(&self.live, "staged")
    }

    /// Makes room for the restore. Refuses a data directory that cannot be renamed.
    pub fn prepare(&self) -> io::Result<()> {
        let parent = fs::metadata(self.live.parent().unwrap_or(&self.live))?;
        if fs::symlink_metadata(&self.live)
            .is_ok_and(|it| it.is_symlink() || it.dev() != parent.dev())
        {
            return Err(io::Error::other(format!(
                "{} is a mount point or a link and cannot be renamed: set data_dir in [mysqld] to a directory inside the volume",
                self.live.display()
            )));
        }
        match fs::remove_dir_all(self.dir()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            outcome => outcome,
        }
    }

    /// Fails if mysqld would start on a mix of restored and old files.
    pub fn require_whole(&self, include: Option<&Path>) -> io::Result<()> {
        match outside_data_directory(&include_text(include), &self.live) {
            Some(key) => Err(io::Error::other(format!(
                "the include file sets {key}, but restored data has all its files in {}: remove that setting for the restore",
                self.live.display()
            ))),
            None => Ok(()),
        }
    }

    /// Marks the restored data as complete and as belonging to this tablet.
    pub fn seal(&self, owner: &str, facts: &RestoreFacts) -> io::Result<()> {
        write_durably(&self.dir().join(OWNER_FILE), owner.as_bytes())?;
        write_durably(
            &self.marker(&self.dir()),
            &wire::RestoreFacts::from(facts.clone()).encode_to_vec(),
        )
    }

    /// The restore's GTID set and table and row counts, if its data is complete and not yet installed.
    pub fn sealed(&self) -> Option<RestoreFacts> {
        self.facts_in(&self.dir())
    }

    /// The restore's GTID set and table and row counts, if its data is already the tablet's data directory.
    pub fn installed(&self) -> Option<RestoreFacts> {
        self.facts_in(&self.live)
    }

    fn marker(&self, dir: &Path) -> PathBuf {
        dir.join(format!("vitrail-{}", self.id))
    }

    fn facts_in(&self, dir: &Path) -> Option<RestoreFacts> {
        let bytes = fs::read(self.marker(dir)).ok()?;
        wire::RestoreFacts::decode(&bytes[..]).ok()?.try_into().ok()
    }

    /// Moves the tablet's current data directory aside by renaming it. mysqld must be down.
    pub fn set_aside(&self) -> io::Result<()> {
        if !self.live.try_exists()? {
            return Ok(());
        }
        let mut aside = beside(&self.live, &format!("before-{}", self.id));
        // The name may be taken: after a crash between the two renames, the agent may have made a new data directory.
        while aside.try_exists()? {
            aside = beside(&aside, "again");
        }
        fs::rename(&self.live, &aside)?;
        tracing::warn!(kept_in = %aside.display(), "the previous data directory was renamed; remove it when you no longer need it");
        sync_parent(&aside)
    }

    pub fn move_in(&self) -> io::Result<()> {
        fs::rename(self.dir(), &self.live)?;
        sync_parent(&self.live)
    }
}
