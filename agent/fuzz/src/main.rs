//! Runs one check as a libFuzzer target, which VT_FUZZ_TARGET names. With VT_FUZZ_SEEDS=FOLDER it instead writes the
//! seeds and dictionaries of all targets to that folder, and prints the names of the targets.

#![no_main]

use std::path::Path;
use std::sync::OnceLock;

use libfuzzer_sys::fuzz_target;
use vt_fuzz::{TARGETS, Target};

static TARGET: OnceLock<Target> = OnceLock::new();

fuzz_target!(
    init: choose(),
    |bytes: &[u8]| {
        if let Some(target) = TARGET.get() {
            (target.check)(bytes);
        }
    }
);

fn choose() {
    if let Some(folder) = std::env::var_os("VT_FUZZ_SEEDS") {
        match TARGETS
            .iter()
            .try_for_each(|target| write_seeds(target, folder.as_ref()))
        {
            Ok(()) => std::process::exit(0),
            Err(error) => end(&format!("cannot write the seeds: {error}")),
        }
    }
    let name = std::env::var("VT_FUZZ_TARGET").unwrap_or_default();
    match TARGETS.iter().find(|target| target.name == name) {
        Some(target) => TARGET.get_or_init(|| *target),
        None => end(&format!("VT_FUZZ_TARGET={name}: there is no such target")),
    };
}

fn end(message: &str) -> ! {
    eprintln!("fuzz: {message}");
    std::process::exit(2)
}

/// Writes a target's seeds into a folder with the target's name, and its dictionary next to that folder.
fn write_seeds(target: &Target, folder: &Path) -> std::io::Result<()> {
    let own = folder.join(target.name);
    std::fs::create_dir_all(&own)?;
    for (index, seed) in (target.seeds)().iter().enumerate() {
        std::fs::write(own.join(format!("seed-{index}")), seed)?;
    }
    let words = target.pieces.iter().map(|piece| {
        let bytes = piece.iter().map(|byte| format!("\\x{byte:02x}"));
        format!("\"{}\"\n", bytes.collect::<String>())
    });
    std::fs::write(
        folder.join(format!("{}.dict", target.name)),
        words.collect::<String>(),
    )?;
    println!("{}", target.name);
    Ok(())
}
