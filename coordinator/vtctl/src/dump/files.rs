//! Finds the files of a dump and opens them, decompressing gzip and zstd.

use std::{
    fs::{self, File},
    io::{self, BufRead, BufReader, Read},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;
use vt_proto::text::unmarked;

use super::{
    Settings,
    metadata::{Count, counts},
    tabbed::Tabbed,
};

const BUFFER_BYTES: usize = 256 << 10;

#[derive(Debug)]
pub struct Part {
    pub path: PathBuf,
    /// The input from a pipe, compressed in an unnamed temporary file, because a dump is read more than once.
    kept: Option<File>,
    pub(super) database: Option<String>,
    pub(super) settings: Settings,
    pub(super) form: Form,
    /// Whether the order of statements matters. False in a folder of mydumper or MySQL Shell, whose loaders choose it.
    pub(super) has_order: bool,
}

#[derive(Debug)]
pub(super) enum Form {
    Script {
        delimiter: &'static str,
    },
    Tabbed {
        table: Box<Tabbed>,
        /// The uncompressed size that MySQL Shell recorded. Its first versions recorded none.
        bytes: Option<u64>,
    },
    /// mydumper's `metadata` file, with the row count of each table.
    Counts(Vec<Count>),
}

impl Part {
    /// The parts of a file, a folder or a pipe; `-` is standard input.
    pub fn find(path: &Path) -> anyhow::Result<Vec<Self>> {
        if path == Path::new("-") {
            return Ok(vec![Self::of_pipe("standard input".into(), io::stdin())?]);
        }
        let find = || match fs::metadata(path)? {
            found if found.is_dir() => folder(path),
            found if found.is_file() => Ok(vec![Self::script(path.to_owned())]),
            _ => Ok(vec![Self::of_pipe(path.to_owned(), File::open(path)?)?]),
        };
        find().with_context(|| path.display().to_string())
    }

    pub(super) fn script(path: PathBuf) -> Self {
        Self {
            path,
            kept: None,
            database: None,
            settings: Settings::default(),
            form: Form::Script { delimiter: ";" },
            has_order: true,
        }
    }

    pub(super) fn of_pipe(path: PathBuf, pipe: impl Read) -> anyhow::Result<Self> {
        let keep = || -> io::Result<File> {
            let file = tempfile::tempfile()?;
            zstd::stream::copy_encode(unpacked(pipe)?, &file, 1)?;
            Ok(file)
        };
        let kept =
            Some(keep().context("cannot save the piped input to a temporary file in TMPDIR")?);
        Ok(Self {
            kept,
            ..Self::script(path)
        })
    }

    pub(super) fn is_empty_script(&self) -> anyhow::Result<bool> {
        Ok(matches!(self.form, Form::Script { .. }) && self.open()?.fill_buf()?.is_empty())
    }

    pub(super) fn open(&self) -> anyhow::Result<impl BufRead + '_> {
        let plain = match &self.kept {
            Some(file) => unpacked(FromStart { file, at: 0 })?,
            None => unpacked(File::open(&self.path)?)?,
        };
        let mut reader = BufReader::with_capacity(BUFFER_BYTES, plain);
        match (&self.form, reader.fill_buf()?) {
            (Form::Script { .. }, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) => {
                bail!(
                    "the file is UTF-16, as PowerShell's > writes it, which damages binary values: dump again with --result-file"
                )
            }
            (
                Form::Script { .. },
                [b'P', b'K', 3, 4, ..] | [b'B', b'Z', b'h', ..] | [0xfd, b'7', b'z', ..],
            ) => {
                bail!("only gzip and zstd compression are supported: unpack the file first")
            }
            _ => Ok(reader),
        }
    }
}

/// Reads a shared file with an offset of its own, so that other threads can read it too.
struct FromStart<'a> {
    file: &'a File,
    at: u64,
}

impl Read for FromStart<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let length = self.file.read_at(into, self.at)?;
        self.at += length as u64;
        Ok(length)
    }
}

fn unpacked<'a>(mut from: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let mut magic = Vec::new();
    from.by_ref().take(4).read_to_end(&mut magic)?;
    let whole = io::Cursor::new(magic.clone()).chain(from);
    Ok(match magic[..] {
        [0x1f, 0x8b, ..] => Box::new(flate2::read::MultiGzDecoder::new(whole)),
        [0x28, 0xb5, 0x2f, 0xfd] => Box::new(zstd::Decoder::new(whole)?),
        _ => Box::new(whole),
    })
}

fn plain(name: &str) -> &str {
    name.trim_end_matches(".gz").trim_end_matches(".zst")
}

fn folder(path: &Path) -> anyhow::Result<Vec<Part>> {
    let name =
        |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into_owned());
    let mut names = fs::read_dir(path)?
        .map(name)
        .collect::<io::Result<Vec<_>>>()?;
    names.retain(|name| !name.starts_with('.'));
    names.sort();
    if names.iter().any(|name| name == "@.json") {
        return of_shell(path, &names);
    }
    let is_mydumper = names.iter().any(|name| name == "metadata");
    let mut parts = Vec::new();
    for name in &names {
        ensure!(
            !name.starts_with("metadata.partial") || is_mydumper,
            "mydumper has not finished this dump: make it again"
        );
        ensure!(
            !plain(name).ends_with("-schema-create.sql") || is_mydumper,
            "the file `metadata` of this mydumper folder is missing: copy the whole folder"
        );
        let (stem, extension) = plain(name).rsplit_once('.').unwrap_or_default();
        ensure!(
            !["dat", "csv", "tsv"].contains(&extension),
            "{name} has rows that are not SQL: dump in the tool's default format"
        );
        if extension != "sql" {
            continue;
        }
        ensure!(
            !names.contains(&format!("{stem}.txt")),
            "{stem}.txt has rows that are not SQL: dump without --tab"
        );
        let mut part = Part::script(path.join(name));
        if is_mydumper {
            part.has_order = false;
            let first = stem.split('.').next().unwrap_or(stem);
            part.database = first.split("-schema-").next().map(str::to_owned);
            // Inside a stored program, mydumper adds a space after each semicolon that ends a line.
            if stem.ends_with("-schema-post") || stem.ends_with("-schema-triggers") {
                part.form = Form::Script { delimiter: ";\n" };
            }
        }
        parts.push(part);
    }
    ensure!(
        !parts.is_empty(),
        "the folder has no .sql files: name the folder that the dump was written to"
    );
    if is_mydumper {
        let path = path.join("metadata");
        let text = fs::read(&path).context("cannot read the file `metadata`")?;
        parts.push(Part {
            form: Form::Counts(counts(&String::from_utf8_lossy(&text))),
            ..Part::script(path)
        });
    }
    Ok(parts)
}

fn of_shell(path: &Path, names: &[String]) -> anyhow::Result<Vec<Part>> {
    let json = |name: &str| -> anyhow::Result<Value> {
        let text =
            fs::read_to_string(path.join(name)).with_context(|| format!("cannot read {name}"))?;
        serde_json::from_str(unmarked(&text)).with_context(|| format!("cannot parse {name}"))
    };
    let done = json("@.done.json").context("MySQL Shell has not finished this dump")?;
    for (name, _) in done["chunkFileBytes"].as_object().into_iter().flatten() {
        ensure!(
            names.binary_search(name).is_ok(),
            "{name} is missing: copy the whole folder"
        );
    }
    let (about, mut settings) = (json("@.json")?, Settings::default());
    let zone = (about["tzUtc"] != false).then_some("+00:00");
    for (name, value) in [
        ("time_zone", zone),
        (
            "character_set_client",
            about["defaultCharacterSet"].as_str(),
        ),
    ] {
        settings.set(name, value).map_err(anyhow::Error::msg)?;
    }
    let mut parts = Vec::new();
    for name in names {
        let mut part = Part {
            settings: settings.clone(),
            has_order: false,
            ..Part::script(path.join(name))
        };
        match plain(name).rsplit_once('.') {
            // A `.pre` file only has a placeholder for a view, and is skipped.
            Some((stem, "sql")) if stem.ends_with(".pre") => continue,
            Some((_, "sql")) => {}
            Some((stem, "tsv" | "csv" | "txt")) if stem.contains('@') => {
                let table: Vec<&str> = stem.split('@').take(2).collect();
                let about = format!("{}.json", table.join("@"));
                let tabbed: Tabbed =
                    serde_json::from_value(json(&about)?["options"].clone()).context(about)?;
                ensure!(
                    tabbed.is_default(),
                    "{name} is not in MySQL Shell's default dialect: dump without that option"
                );
                part.form = Form::Tabbed {
                    table: Box::new(tabbed),
                    bytes: done["chunkFileBytes"][name].as_u64(),
                };
            }
            _ => continue,
        }
        parts.push(part);
    }
    Ok(parts)
}
