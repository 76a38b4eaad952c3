//! Records each cluster and standalone server that a test starts, in the file that `VT_STARTS` names. After a full run
//! of the test suite, the `tidy` checks fail if too many were started.

use std::{env, fs::File, io::Write as _};

#[derive(Debug, Clone, Copy)]
pub enum Started {
    Cluster,
    Server,
}

pub fn record(what: Started) -> std::io::Result<()> {
    let Some(path) = env::var_os("VT_STARTS") else {
        return Ok(());
    };
    // One write, so that the lines of parallel tests do not mix.
    let line = format!("{what:?}\n");
    let mut file = File::options().create(true).append(true).open(path)?;
    file.write_all(line.as_bytes())
}
