//! The import graph between the modules of one source folder, and the cycles in it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::source::{self, Source};

/// The name of the import graph's node for the items that a crate defines in its root file.
pub const ROOT: &str = "lib";

/// A source file that is compiled outside tests.
pub struct File {
    pub path: String,
    pub module: Vec<String>,
    pub source: Source,
}

/// A place where one module of a folder imports another.
pub struct Edge {
    pub from: String,
    pub to: String,
    /// Where the import is, as `file:line`.
    pub location: String,
}

/// Loads a crate by following `mod` declarations from its root, which leaves out test modules.
/// The error is the path of a file that `read` could not find, or that is not Rust.
pub fn load(src: &str, read: impl Fn(&str) -> Option<String>) -> Result<Vec<File>, String> {
    let has_library = read(&format!("{src}/lib.rs")).is_some();
    let mut files = Vec::new();
    let mut waiting: VecDeque<Vec<String>> = VecDeque::from([Vec::new()]);
    while let Some(module) = waiting.pop_front() {
        let path = match (module.is_empty(), has_library) {
            (true, true) => format!("{src}/lib.rs"),
            (true, false) => format!("{src}/main.rs"),
            (false, _) => format!("{src}/{}.rs", module.join("/")),
        };
        let Some(Ok(source)) = read(&path).map(|text| source::parse(&text, &module)) else {
            return Err(path);
        };
        waiting.extend(source.submodules.iter().cloned());
        files.push(File {
            path,
            module,
            source,
        });
    }
    Ok(files)
}

/// The modules directly in `folder`, by name. A crate's `src` is the empty path.
pub fn children<'a>(files: &'a [File], folder: &[String]) -> BTreeMap<&'a str, &'a File> {
    let mut found = BTreeMap::new();
    for file in files {
        if let Some([name]) = file.module.strip_prefix(folder) {
            found.insert(name.as_str(), file);
        }
    }
    found
}

/// The segment of `path` that follows `folder`.
fn segment_after<'a>(path: &'a [String], folder: &[String]) -> Option<&'a str> {
    path.strip_prefix(folder)?.first().map(String::as_str)
}

/// All imports between different modules of `folder`. Importing a name that the parent module re-exports counts as
/// importing the module that defines it, so a re-export hides no import.
pub fn edges(files: &[File], folder: &[String]) -> Vec<Edge> {
    let children = children(files, folder);
    let mut owners: BTreeMap<&str, &str> = children.keys().map(|name| (*name, *name)).collect();
    let parents = files.iter().filter(|file| file.module == folder);
    for import in parents.flat_map(|file| &file.source.imports) {
        if let Some(name) = &import.name
            && let Some(child) = segment_after(&import.path, folder)
            && children.contains_key(child)
        {
            owners.entry(name.as_str()).or_insert(child);
        }
    }
    let root = folder.is_empty().then_some(ROOT);
    let mut found = Vec::new();
    for file in files {
        let Some(from) = segment_after(&file.module, folder).or(root) else {
            continue;
        };
        for import in &file.source.imports {
            if let Some(name) = segment_after(&import.path, folder)
                && let Some(to) = owners.get(name).copied().or(root)
                && to != from
                && (from != ROOT || !import.is_reexport)
            {
                found.push(Edge {
                    from: from.to_owned(),
                    to: to.to_owned(),
                    location: format!("{}:{}", file.path, import.line),
                });
            }
        }
    }
    found
}

/// Describes cycles, so that every module that is in one appears at least once.
pub fn cycles(edges: &[Edge]) -> Vec<String> {
    let modules: BTreeSet<&str> = edges.iter().map(|edge| edge.from.as_str()).collect();
    let mut reported: BTreeSet<&str> = BTreeSet::new();
    let mut found = Vec::new();
    for start in modules {
        if reported.contains(start) {
            continue;
        }
        let Some(cycle) = shortest_cycle(edges, start) else {
            continue;
        };
        reported.extend(cycle.iter().copied().map(|edge| edge.from.as_str()));
        let mut lines = vec![format!("{}: import cycle:", cycle[0].location)];
        for Edge { from, to, location } in cycle {
            lines.push(format!("    {from} imports {to} at {location}"));
        }
        found.push(lines.join("\n"));
    }
    found
}

/// The groups of more than `size_max` modules in which each imports every other one, directly or through others.
pub fn large_cycles(edges: &[Edge], size_max: usize) -> Vec<String> {
    let modules: BTreeSet<&str> = edges.iter().map(|edge| edge.from.as_str()).collect();
    let reached: BTreeMap<_, _> = modules
        .iter()
        .map(|&it| (it, reachable(edges, it)))
        .collect();
    let group_of = |start: &&str| -> Vec<&str> {
        let leads_back = |it: &&str| reached.get(it).is_some_and(|it| it.contains(start));
        reached[start].iter().copied().filter(leads_back).collect()
    };
    let groups: BTreeSet<Vec<&str>> = modules.iter().map(group_of).collect();
    let describe = |group: &Vec<&str>| {
        let inside = |edge: &&Edge| group.contains(&&*edge.from) && group.contains(&&*edge.to);
        let mut imports = BTreeMap::new();
        for Edge { from, to, location } in edges.iter().filter(inside) {
            imports.entry((from, to)).or_insert(location);
        }
        let lines = imports
            .iter()
            .map(|((from, to), at)| format!("\n    {from} imports {to} at {at}"));
        format!(
            "an import cycle of {} modules, more than {size_max}; move what they share into a module below them:{}",
            group.len(),
            lines.collect::<String>()
        )
    };
    groups
        .iter()
        .filter(|group| group.len() > size_max)
        .map(describe)
        .collect()
}

fn reachable<'a>(edges: &'a [Edge], start: &'a str) -> BTreeSet<&'a str> {
    let (mut reached, mut waiting) = (BTreeSet::new(), vec![start]);
    while let Some(module) = waiting.pop() {
        let imported = edges.iter().filter(|edge| edge.from == module);
        waiting.extend(
            imported
                .map(|edge| edge.to.as_str())
                .filter(|&to| reached.insert(to)),
        );
    }
    reached
}

/// A breadth-first search for the shortest path from `start` back to itself.
fn shortest_cycle<'a>(edges: &'a [Edge], start: &str) -> Option<Vec<&'a Edge>> {
    let mut visited = BTreeSet::new();
    let mut ways: VecDeque<Vec<&'a Edge>> = VecDeque::from([Vec::new()]);
    while let Some(way) = ways.pop_front() {
        let end = way.last().map_or(start, |edge| edge.to.as_str());
        for edge in edges.iter().filter(|edge| edge.from == end) {
            if visited.insert(edge.to.as_str()) {
                let mut longer = way.clone();
                longer.push(edge);
                if edge.to == start {
                    return Some(longer);
                }
                ways.push_back(longer);
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cycles_in(folder: &[String], texts: &[(&str, &str)]) -> Vec<String> {
        let read = |path: &str| {
            let file = texts.iter().find(|file| file.0 == path)?;
            Some(file.1.to_owned())
        };
        cycles(&edges(&load("src", read).unwrap(), folder))
    }

    #[test]
    fn an_import_cycle_is_reported_once_with_files_and_lines() {
        let texts = [
            ("src/lib.rs", "mod a; mod b; mod c; pub use c::C;"),
            ("src/a.rs", "mod inner;"),
            ("src/a/inner.rs", "\nuse super::super::b::B;"),
            ("src/b.rs", "use crate::C;"),
            ("src/c.rs", "\n\nfn f() { crate::a::g() }"),
        ];
        let expected = [
            "src/a/inner.rs:2: import cycle:",
            "    a imports b at src/a/inner.rs:2",
            "    b imports c at src/b.rs:1",
            "    c imports a at src/c.rs:3",
        ];
        assert_eq!(cycles_in(&[], &texts), [expected.join("\n")]);
    }

    #[test]
    fn an_import_cycle_through_an_item_in_the_crate_root_is_detected() {
        let texts = [
            ("src/lib.rs", "mod a; pub struct Root(a::A);"),
            ("src/a.rs", "use super::Root;"),
        ];
        assert_eq!(cycles_in(&[], &texts).len(), 1);
    }

    #[test]
    fn reexports_and_test_modules_do_not_count_towards_import_cycles() {
        let texts = [
            ("src/lib.rs", "mod a; mod b; pub use a::A; struct Root;"),
            ("src/a.rs", "use crate::{Root, b};"),
            ("src/b.rs", "#[cfg(test)] mod checks;"),
            ("src/b/checks.rs", "use crate::a;"),
        ];
        assert!(cycles_in(&[], &texts).is_empty());
    }

    #[test]
    fn an_import_cycle_between_submodules_is_reported_for_their_folder() {
        let texts = [
            ("src/lib.rs", "mod a;"),
            ("src/a.rs", "mod x; mod y;"),
            ("src/a/x.rs", "use super::y;"),
            ("src/a/y.rs", "use crate::a::x;"),
        ];
        assert!(cycles_in(&[], &texts).is_empty());
        assert_eq!(cycles_in(&["a".to_owned()], &texts).len(), 1);
    }

    #[test]
    fn import_cycles_that_share_a_module_count_as_one_cycle() {
        let edges = |pairs: &str| -> Vec<Edge> {
            let edge = |pair: &str| Edge {
                from: pair[..1].to_owned(),
                to: pair[1..].to_owned(),
                location: String::new(),
            };
            pairs.split(' ').map(edge).collect()
        };
        assert!(large_cycles(&edges("ab bc ca cd de ed"), 3).is_empty());
        let found = large_cycles(&edges("ab bc ca cd dc de"), 3);
        assert_eq!(found.len(), 1);
        assert!(found[0].starts_with("an import cycle of 4 modules"));
        assert!(!found[0].contains("d imports e"));
    }

    #[test]
    fn a_declared_module_without_a_source_file_is_an_error() {
        let read = |path: &str| (path == "src/lib.rs").then(|| "mod a;".to_owned());
        assert_eq!(load("src", read).err().unwrap(), "src/a.rs");
    }
}
