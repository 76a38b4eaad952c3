//! The folder outside the repository that is kept between runs of the tests.

use std::{env, path::PathBuf};

use anyhow::Context as _;

/// The folder in which the test scripts install their tools.
pub(crate) fn cache() -> anyhow::Result<PathBuf> {
    let variable = |name| env::var_os(name).map(PathBuf::from);
    let usual = variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")));
    let cache = variable("VT_CACHE").or_else(|| Some(usual?.join("vitrail")));
    cache.context("neither VT_CACHE nor HOME is set")
}
