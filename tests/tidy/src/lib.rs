//! Rules for the source tree: layout, sizes of files and types, imports, opening comments and purity. Each rule
//! returns its violations as `file:line: message`.

use std::{
    fs,
    path::{Path, PathBuf},
};

mod graph;
mod imports;
mod layers;
mod methods;
mod source;
mod test_rules;

/// The most lines in a Rust file. A longer file covers more than one concept.
pub const FILE_LINES_MAX: usize = 600;

/// The only names allowed at the top level of the repository.
const TOP_LEVEL: &[&str] = &[
    ".cargo",
    ".ci",
    ".git",
    ".gitignore",
    "Cargo.lock",
    "Cargo.toml",
    "LICENSE",
    "Makefile",
    "README.md",
    "agent",
    "ansible",
    "clippy.toml",
    "coordinator",
    "docs",
    "proto",
    "systemd",
    "target",
    "tests",
];

/// The crates that must do no I/O, each with the dependencies that it may have.
const PURE: &[(&str, &[&str])] = &[
    (
        "proto",
        &[
            "crc32fast",
            "data-encoding",
            "prost",
            "serde",
            "sha2",
            "thiserror",
            "tonic",
            "tonic-prost",
        ],
    ),
    (
        "coordinator/core",
        &[
            "vt-sql",
            "vt-vschema",
            "vt-proto",
            "prost",
            "raft",
            "protobuf",
            "slog",
            "thiserror",
            "crc32fast",
        ],
    ),
    ("agent/interpreter", &["vt-planner", "vt-sql"]),
    ("agent/core", &["vt-proto", "thiserror", "twox-hash"]),
    (
        "agent/planner",
        &["vt-sql", "vt-vschema", "serde", "serde_json", "thiserror"],
    ),
    ("agent/sql", &["data-encoding", "serde_json", "thiserror"]),
    (
        "agent/vschema",
        &[
            "vt-sql",
            "md-5",
            "serde",
            "serde_json",
            "thiserror",
            "twox-hash",
        ],
    ),
    (
        "agent/wire",
        &[
            "bytes",
            "thiserror",
            "sha1",
            "sha2",
            "crc32fast",
            "flate2",
            "mysql_common",
            "zstd",
        ],
    ),
];

/// Checks every rule, and returns the violations.
pub fn violations(root: &Path) -> Vec<String> {
    let files = rust_files(root);
    let mut found = top_level(root);
    let suites = fs::read_to_string(root.join(test_rules::SUITES)).unwrap_or_default();
    for file in &files {
        let text = fs::read_to_string(root.join(file)).unwrap_or_default();
        found.extend(file_shape(file, &text));
        found.extend(test_rules::violations(file, &text, &suites));
    }
    found.extend(imports::violations(root));
    found.extend(
        PURE.iter()
            .flat_map(|(folder, allowed)| purity(root, folder, allowed)),
    );
    found.extend(dependency_arguments(root));
    found
}

fn top_level(root: &Path) -> Vec<String> {
    let names = fs::read_dir(root)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.file_name());
    let names = names.map(|name| name.to_string_lossy().into_owned());
    names
        .filter(|name| !TOP_LEVEL.contains(&name.as_str()))
        .map(|name| format!("{name}: not part of the top level; put it in a folder of its owner"))
        .collect()
}

/// All Rust files of the repository, as paths relative to its root.
pub fn rust_files(root: &Path) -> Vec<PathBuf> {
    let mut folders: Vec<PathBuf> = ["proto", "coordinator", "agent", "tests"]
        .map(PathBuf::from)
        .into();
    let mut files = Vec::new();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(root.join(&folder))
            .into_iter()
            .flatten()
            .flatten()
        {
            let path = folder.join(entry.file_name());
            if entry.path().is_dir() {
                if !["target", "node_modules"]
                    .contains(&entry.file_name().to_string_lossy().as_ref())
                {
                    folders.push(path);
                }
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                files.push(path);
            }
        }
    }
    files.sort();
    files
}

fn file_shape(file: &Path, text: &str) -> Vec<String> {
    let mut found = Vec::new();
    let name = file.display();
    let lines = text.lines().count();
    if lines > FILE_LINES_MAX {
        found.push(format!(
            "{name}: {lines} lines, more than {FILE_LINES_MAX}: split it by noun"
        ));
    }
    if !text.starts_with("//!") {
        found.push(format!(
            "{name}:1: say in a //! line what it is and what it never does"
        ));
    }
    if file.file_name().is_some_and(|name| name == "mod.rs") {
        found.push(format!(
            "{name}: name the module's file after the module, not mod.rs"
        ));
    }
    if ["utils.rs", "common.rs", "helpers.rs", "manager.rs"]
        .iter()
        .any(|bad| file.ends_with(bad))
    {
        found.push(format!("{name}: give it the name of what it is"));
    }
    found
}

fn purity(root: &Path, folder: &str, allowed: &[&str]) -> Vec<String> {
    let manifest = fs::read_to_string(root.join(folder).join("Cargo.toml")).unwrap_or_default();
    let section = manifest
        .split("\n[dependencies]")
        .nth(1)
        .unwrap_or_default();
    let section = section.split("\n[").next().unwrap_or_default();
    let names = section
        .lines()
        .filter_map(|line| line.split(['.', ' ', '=']).next())
        .filter(|name| !name.is_empty());
    names
        .filter(|name| !name.starts_with('#') && !allowed.contains(name))
        .map(|name| format!("{folder}/Cargo.toml: a pure crate may not depend on {name}"))
        .collect()
}

/// Checks that each dependency is justified by a comment above it or above its group.
fn dependency_arguments(root: &Path) -> Vec<String> {
    let manifest = fs::read_to_string(root.join("Cargo.toml")).unwrap_or_default();
    let section = manifest
        .split("[workspace.dependencies]")
        .nth(1)
        .unwrap_or_default();
    let mut argued = false;
    let mut found = Vec::new();
    for line in section.split("\n[").next().unwrap_or_default().lines() {
        match line {
            _ if line.trim().is_empty() => argued = false,
            _ if line.starts_with('#') => argued = true,
            _ if !argued => found.push(format!("Cargo.toml: no argument stands above {line}")),
            _ => {}
        }
    }
    found
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_source_tree_breaks_no_tidy_rule() {
        let found = super::violations(&vt_kit::root());
        assert!(
            found.is_empty(),
            "{} rules broken:\n{}",
            found.len(),
            found.join("\n")
        );
    }
}
