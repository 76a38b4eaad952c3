//! A complete cluster on this machine: its directory, ports, files and processes. This module does not use the admin API.

use std::{env, path::PathBuf};

pub mod cluster;
pub mod files;
pub mod guard;
pub mod lock;
pub mod login;
pub mod ports;
pub mod process;

/// Finds a user directory by the XDG specification: from `variable`, or else below HOME. Relative paths are ignored.
pub fn user_dir(variable: &str, below_home: &str) -> Option<PathBuf> {
    let set = |name| {
        env::var_os(name)
            .map(PathBuf::from)
            .filter(|it| it.is_absolute())
    };
    set(variable).or_else(|| set("HOME").map(|home| home.join(below_home)))
}
