//! How commands take a keyspace. Every command that works on one keyspace accepts `--keyspace NAME`. Some also accept
//! the name as a positional argument; if it is given both ways, the two names must be the same.

use std::{fmt::Display, path::PathBuf, str::FromStr};

use vt_proto::ids::KeyspaceName;

use crate::failure::{Failure, Kind};

/// The keyspace of a command whose last positional argument it is.
#[derive(Debug, clap::Args)]
pub struct KeyspaceArgument {
    /// The keyspace
    #[arg(value_name = "KEYSPACE", required_unless_present = "keyspace")]
    keyspace_positional: Option<String>,
    /// The keyspace, instead of the positional argument
    #[arg(long)]
    keyspace: Option<String>,
}

impl KeyspaceArgument {
    pub fn name(self) -> Result<String, Failure> {
        one(self.keyspace_positional, self.keyspace)
    }
}

/// The keyspace that the positional argument, `--keyspace` or both name.
pub fn one(positional: Option<String>, flag: Option<String>) -> Result<String, Failure> {
    match (positional, flag) {
        (Some(positional), Some(flag)) if positional != flag => Err(Failure::new(
            Kind::Usage,
            format!("two different keyspaces were given: '{positional}' and --keyspace '{flag}'"),
        )
        .next("give only one of them")),
        (Some(name), _) | (None, Some(name)) => Ok(name),
        (None, None) => {
            Err(Failure::new(Kind::Usage, "no keyspace was given").next("add --keyspace NAME"))
        }
    }
}

/// A name that is not valid is a mistake on the command line.
pub fn parsed<T: FromStr<Err: Display>>(name: &str) -> Result<T, Failure> {
    name.parse()
        .map_err(|error| Failure::new(Kind::Usage, error))
}

/// Splits `KEYSPACE FILE`, where `--keyspace` may replace the first word.
pub fn with_file(
    first: PathBuf,
    second: Option<PathBuf>,
    flag: Option<String>,
) -> Result<(String, PathBuf), Failure> {
    match (second, flag) {
        (Some(file), flag) => Ok((one(Some(first.display().to_string()), flag)?, file)),
        (None, Some(keyspace)) => Ok((keyspace, first)),
        (None, None) => Err(incomplete()),
    }
}

/// Splits `KEYSPACE FILE...`, where `--keyspace` may replace the first word. With the flag, the first of several words
/// still counts as a keyspace if it is a valid name and no such file exists.
pub fn with_input_files(
    first: PathBuf,
    mut rest: Vec<PathBuf>,
    flag: Option<String>,
) -> Result<(String, Vec<PathBuf>), Failure> {
    let word = first.display().to_string();
    let may_be_keyspace = word != "-" && word.parse::<KeyspaceName>().is_ok() && !first.exists();
    match flag {
        Some(keyspace) if rest.is_empty() || !may_be_keyspace => {
            rest.insert(0, first);
            Ok((keyspace, rest))
        }
        None if rest.is_empty() => Err(incomplete()),
        flag => Ok((one(Some(word), flag)?, rest)),
    }
}

fn incomplete() -> Failure {
    Failure::new(Kind::Usage, "the keyspace or the file is missing")
        .next("give KEYSPACE FILE, or --keyspace KEYSPACE FILE")
}

/// Splits `KEYSPACE.TABLE...` into the keyspace and the tables. With `--keyspace`, a table needs no qualifier.
pub fn with_tables(
    names: &[String],
    flag: Option<String>,
) -> Result<(String, Vec<String>), Failure> {
    let (mut keyspace, mut tables) = (flag.clone(), Vec::new());
    let refuse = |what: String| {
        Failure::new(Kind::Usage, what).next(
            "give KEYSPACE.TABLE, or --keyspace KEYSPACE TABLE, with one keyspace for all tables",
        )
    };
    for name in names {
        let (qualifier, table) = match name.split_once('.') {
            Some((qualifier, table)) => (Some(qualifier.to_owned()), table),
            None => (None, name.as_str()),
        };
        if table.is_empty() || (qualifier.is_none() && flag.is_none()) {
            return Err(refuse(format!(
                "'{name}' is not of the form KEYSPACE.TABLE"
            )));
        }
        let own = one(qualifier, flag.clone())?;
        let first = keyspace.get_or_insert_with(|| own.clone());
        if *first != own {
            return Err(refuse(format!(
                "two different keyspaces were given: '{first}' and '{own}'"
            )));
        }
        tables.push(table.to_owned());
    }
    Ok((one(None, keyspace)?, tables))
}

#[cfg(test)]
mod tests;
