//! The import rules: no cycle between the top-level modules of any crate, no large cycle in any folder, and no import
//! against a declared order of layers. Test code is exempt.

use std::{collections::BTreeMap, fs, path::Path};

use super::{
    graph::{self, Edge, File},
    layers::{ACYCLIC_FOLDERS, LAYERS, Layers, SHARED_ROOTS, TOLERATED_IMPORTS},
    methods,
};

/// The most modules of one folder that may form an import cycle, as the parts of a recursive parser do.
const CYCLE_MODULES_MAX: usize = 3;

pub fn violations(root: &Path) -> Vec<String> {
    let read = |path: &str| fs::read_to_string(root.join(path)).ok();
    let manifest = read("Cargo.toml").unwrap_or_default();
    let mut folders: Vec<String> = workspace_members(&manifest)
        .map(|member| format!("{member}/src"))
        // Skip packages without a `src` folder, which consist only of tests.
        .filter(|folder| root.join(folder).is_dir())
        .collect();
    let mut found = Vec::new();
    if folders.is_empty() {
        found.push("Cargo.toml: cannot find the members of the workspace".to_owned());
    }
    let declared = LAYERS.iter().map(|layers| layers.source);
    folders.extend(declared.map(str::to_owned));
    folders.extend(ACYCLIC_FOLDERS.iter().copied().map(str::to_owned));
    folders.sort();
    folders.dedup();
    let mut packages = BTreeMap::new();
    for folder in &folders {
        let (package, inside) = folder.split_once("/src").unwrap_or_default();
        let module: Vec<String> = inside.split('/').skip(1).map(str::to_owned).collect();
        let load = || graph::load(&format!("{package}/src"), read);
        match packages.entry(package).or_insert_with(load) {
            Ok(files) => {
                found.extend(check_folder(folder, files, &module));
                if module.is_empty() {
                    found.extend(large_cycles(files));
                    found.extend(methods::violations(files));
                }
            }
            Err(path) => found.push(format!("{path}: cannot read this module's file")),
        }
    }
    found
}

fn workspace_members(manifest: &str) -> impl Iterator<Item = &str> {
    let (_, rest) = manifest.split_once("\nmembers = [").unwrap_or_default();
    let (list, _) = rest.split_once(']').unwrap_or_default();
    list.split('"').skip(1).step_by(2)
}

/// Reports import cycles of too many modules in every folder below a crate's `src`.
fn large_cycles(files: &[File]) -> Vec<String> {
    let mut found = Vec::new();
    for parent in files.iter().filter(|file| !file.module.is_empty()) {
        let cycles = graph::large_cycles(&graph::edges(files, &parent.module), CYCLE_MODULES_MAX);
        found.extend(cycles.iter().map(|it| format!("{}: {it}", parent.path)));
    }
    found
}

fn check_folder(folder: &str, files: &[File], module: &[String]) -> Vec<String> {
    let mut found = Vec::new();
    let children = graph::children(files, module);
    if children.is_empty() && !module.is_empty() {
        found.push(format!(
            "tests/tidy/src/layers.rs: {folder} is listed, but has no modules"
        ));
    }
    let mut edges = graph::edges(files, module);
    for &(_, from, to) in TOLERATED_IMPORTS.iter().filter(|entry| entry.0 == folder) {
        let before = edges.len();
        edges.retain(|edge| edge.from != from || edge.to != to);
        if edges.len() == before {
            found.push(format!(
                "tests/tidy/src/layers.rs: {from} no longer imports {to}; remove the exception"
            ));
        }
    }
    if SHARED_ROOTS.contains(&folder) {
        edges.retain(|edge| edge.to != graph::ROOT);
    }
    found.extend(graph::cycles(&edges));
    if let Some(layers) = LAYERS.iter().find(|layers| layers.source == folder) {
        for (name, file) in children {
            if rank(layers, name).is_none() {
                found.push(format!(
                    "{}: module {name} has no layer in tests/tidy/src/layers.rs",
                    file.path
                ));
            }
        }
        found.extend(against_order(layers, &edges));
    }
    found
}

fn rank(layers: &Layers, module: &str) -> Option<usize> {
    let mut groups = layers.groups.iter();
    groups.position(|group| group.contains(&module))
}

fn against_order(layers: &Layers, edges: &[Edge]) -> Vec<String> {
    let mut found = Vec::new();
    for Edge { from, to, location } in edges {
        if let (Some(importer), Some(imported)) = (rank(layers, from), rank(layers, to))
            && imported <= importer
        {
            found.push(format!(
                "{location}: {from} imports {to}, which is in the same or a higher layer"
            ));
        }
    }
    found.dedup();
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_imports_of_lower_layers_are_allowed() {
        let layers = Layers {
            source: "src",
            groups: &[&["top"], &["left", "right"]],
        };
        for (from, to, count) in [("top", "left", 0), ("left", "top", 1), ("left", "right", 1)] {
            let edge = Edge {
                from: from.to_owned(),
                to: to.to_owned(),
                location: String::new(),
            };
            assert_eq!(against_order(&layers, &[edge]).len(), count, "{from} {to}");
        }
    }

    #[test]
    fn all_members_of_the_workspace_are_found() {
        let manifest = "[workspace]\nmembers = [\n \"a\",\n \"a/b\",\n]\nother = [\"c\"]";
        assert_eq!(Vec::from_iter(workspace_members(manifest)), ["a", "a/b"]);
    }
}
