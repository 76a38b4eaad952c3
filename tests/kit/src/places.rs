//! Where tests find the repository's scripts, and keep what outlives them.

use std::{env, path::PathBuf};

use anyhow::Context as _;

/// The root of the repository, from the folder of the package whose tests run.
pub fn root() -> PathBuf {
    let package = env::current_dir().expect("a working directory");
    let mut folders = package.ancestors();
    let root = folders.find(|it| it.join("Cargo.lock").is_file());
    root.expect("the package lies in the repository").to_owned()
}

/// The folder in which the test scripts install their tools.
pub(crate) fn cache() -> anyhow::Result<PathBuf> {
    let variable = |name| env::var_os(name).map(PathBuf::from);
    let usual = variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")));
    let cache = variable("VT_CACHE").or_else(|| Some(usual?.join("vitrail")));
    cache.context("neither VT_CACHE nor HOME is set")
}
