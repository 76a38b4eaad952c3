//! Copies the manual pages that the programs display to a directory from which this crate can include them.
//!
//! Cargo tracks an included file outside the package by its absolute path, so a checkout in another directory would
//! rebuild everything. It tracks the files that a build script names by their relative paths.

use std::{env, error::Error, fs, path::Path};

const FILES: &[&str] = &[
    "findings.md",
    "examples/commerce/data.sql",
    "examples/commerce/schema.sql",
    "examples/commerce/vschema.json",
    "examples/shop/data.sql",
    "examples/shop/schema.sql",
    "examples/shop/vschema.json",
];

fn main() -> Result<(), Box<dyn Error>> {
    let out = env::var("OUT_DIR")?;
    for file in FILES {
        let (page, copy) = (format!("../../docs/{file}"), Path::new(&out).join(file));
        println!("cargo:rerun-if-changed={page}");
        fs::create_dir_all(copy.parent().ok_or("a file has no folder")?)?;
        fs::copy(page, copy)?;
    }
    Ok(())
}
