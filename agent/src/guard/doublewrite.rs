//! Removes the doublewrite files of the data that a CLONE has replaced.
//!
//! CLONE leaves them in place, and InnoDB ignores them only at the first start. A later crash recovery, such as the one
//! after the agent has given mysqld a new uuid, copies their pages over those that are still empty on disk. The old pages
//! can have higher log sequence numbers, so recovery does not correct them, and the data is corrupt.

use std::{fs, io, path::Path};

use super::remove_durably;

/// Exists from a CLONE into the data directory until the next start of mysqld.
const CLONED_FILES_LIST: &str = "#clone/#replace_files";

/// Call only while mysqld is down. It creates the files again.
pub fn remove_if_cloned(mysql_dir: &Path) -> io::Result<()> {
    if !mysql_dir.join(CLONED_FILES_LIST).try_exists()? {
        return Ok(());
    }
    for entry in fs::read_dir(mysql_dir)? {
        let path = entry?.path();
        let is_doublewrite = path
            .extension()
            .is_some_and(|it| it == "dblwr" || it == "bdblwr");
        if is_doublewrite && path.is_file() {
            remove_durably(&path)?;
        }
    }
    Ok(())
}
