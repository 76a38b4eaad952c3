//! Limits how many methods a type may have, and in how many files. A type beyond these limits has too many jobs.

use std::collections::BTreeMap;

use super::graph::File;

const METHODS_MAX: usize = 100;
const FILES_MAX: usize = 12;

/// The file that defines the type `name`. If several do, the one nearest to `user` in the module tree.
fn definition<'a>(files: &'a [File], name: &str, user: &File) -> Option<&'a File> {
    let defining = files
        .iter()
        .filter(|file| file.source.types.iter().any(|it| it == name));
    defining.max_by_key(|file| {
        let pairs = file.module.iter().zip(&user.module);
        let shared = pairs.take_while(|(left, right)| left == right).count();
        (shared, shared == file.module.len())
    })
}

/// Checks the files of one crate.
pub fn violations(files: &[File]) -> Vec<String> {
    let mut types: BTreeMap<(&str, &str), BTreeMap<&str, usize>> = BTreeMap::new();
    for file in files {
        for (name, functions) in file.source.blocks.iter().filter(|block| block.1 > 0) {
            if let Some(home) = definition(files, name, file) {
                let by_file = types.entry((&home.path, name)).or_default();
                *by_file.entry(&file.path).or_default() += functions;
            }
        }
    }
    let mut found = Vec::new();
    for ((path, name), by_file) in types {
        let (methods, files) = (by_file.values().sum::<usize>(), by_file.len());
        if methods > METHODS_MAX || files > FILES_MAX {
            found.push(format!(
                "{path}: {name} has {methods} methods in {files} files; the limits are {METHODS_MAX} and {FILES_MAX}. \
                 Give one of its jobs a type of its own"
            ));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::graph::load;

    /// Checks a crate whose root defines `Big`, and whose modules each have this text.
    fn check(modules: usize, text: &str) -> Vec<String> {
        let declared: String = (0..modules).map(|it| format!("mod m{it};")).collect();
        let read = |path: &str| match path {
            "src/lib.rs" => Some(format!("{declared} struct Big;")),
            _ => Some(text.to_owned()),
        };
        violations(&load("src", read).unwrap())
    }

    #[test]
    fn a_type_with_more_than_100_methods_is_reported() {
        let block = |methods| format!("impl Big {{ {} }}", "fn f() {}".repeat(methods));
        assert!(check(1, &block(100)).is_empty());
        let found = check(1, &block(101));
        assert!(found[0].starts_with("src/lib.rs: Big has 101 methods in 1 files"));
    }

    #[test]
    fn a_type_with_methods_in_more_than_12_files_is_reported() {
        assert!(check(12, "impl Big { fn f() {} }").is_empty());
        assert_eq!(check(13, "impl Big { fn f() {} }").len(), 1);
    }

    #[test]
    fn types_with_the_same_name_are_counted_apart() {
        assert!(check(13, "struct Big; impl Big { fn f() {} }").is_empty());
    }
}
