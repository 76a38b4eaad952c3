//! A complete cluster on this machine: its directory, ports, files and processes. This module does not use the admin API.

use std::{env, path::PathBuf};

pub mod cluster;
pub mod files;
pub mod guard;
pub mod lock;
pub mod login;
pub mod ports;
pub mod process;

/// A directory of this user, as the XDG base directory specification finds it: by its variable, else below HOME. What is not absolute does
/// not count.
pub fn user_dir(variable: &str, below_home: &str) -> Option<PathBuf> {
    let set = |name| {
        env::var_os(name)
            .map(PathBuf::from)
            .filter(|it| it.is_absolute())
    };
    set(variable).or_else(|| set("HOME").map(|home| home.join(below_home)))
}
