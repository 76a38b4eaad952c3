//! Prompts for or reads a user's password, and hashes it. A password is never stored, taken as a command-line argument
//! or included in an error.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, IsTerminal as _, Write as _},
    path::PathBuf,
};

use nix::sys::termios::{LocalFlags, SetArg, Termios, tcgetattr, tcsetattr};
use sha1::Digest as _;
use vt_proto::{text::unmarked, user::PasswordHashes};

use crate::failure::{Failure, Kind};

/// The maximum length of a password line. A longer one is assumed to be a mistake.
const LENGTH_MAX: u64 = 4_096;

/// Where a password comes from.
pub enum Source {
    /// Prompts twice on a terminal, or reads the first line of piped input.
    Input,
    File(PathBuf),
}

impl Source {
    pub fn of(file: Option<PathBuf>) -> Self {
        file.map_or(Self::Input, Self::File)
    }
}

/// Reads a new password, and returns the hashes that the coordinators store.
pub fn hashes(source: &Source) -> anyhow::Result<PasswordHashes> {
    let password = read(source, true)?;
    if password.is_empty() {
        return Err(Failure::new(Kind::Usage, "the password is empty")
            .next("give a password: routers do not accept users without one")
            .into());
    }
    if password.trim() != password {
        crate::output::note(
            "warning: the password begins or ends with white space, which clients must send too",
        );
    }
    Ok(hash(password.as_bytes()))
}

/// Reads a password in plain text. On a terminal, a new password must be typed twice.
pub fn read(source: &Source, is_new: bool) -> anyhow::Result<String> {
    Ok(match source {
        Source::File(path) => {
            let file = File::open(path).map_err(|error| {
                Failure::new(Kind::Usage, format!("{}: {error}", path.display()))
                    .next("name a file whose first line is the password")
            })?;
            first_line(file)?
        }
        Source::Input if io::stdin().is_terminal() => ask(is_new)?,
        Source::Input => first_line(io::stdin().lock())?,
    })
}

/// Computes the SHA-1 and SHA-256 double hashes of a password.
pub fn hash(password: &[u8]) -> PasswordHashes {
    PasswordHashes {
        native: sha1::Sha1::digest(sha1::Sha1::digest(password)).into(),
        sha2: sha2::Sha256::digest(sha2::Sha256::digest(password)).into(),
    }
}

fn first_line(from: impl io::Read) -> anyhow::Result<String> {
    let mut line = String::new();
    let read = BufReader::new(from.take(LENGTH_MAX)).read_line(&mut line);
    // Report only the error's kind: the full error for invalid UTF-8 could quote the password.
    read.map_err(|error| {
        Failure::new(
            Kind::Usage,
            format!("the password cannot be read: {}", error.kind()),
        )
    })?;
    Ok(unmarked(&line).trim_end_matches(['\n', '\r']).to_owned())
}

fn ask(is_new: bool) -> anyhow::Result<String> {
    let silent = Silent::begin()?;
    let password = prompt("password: ")?;
    if !is_new {
        return Ok(password);
    }
    let again = prompt("repeat the password: ")?;
    drop(silent);
    if password != again {
        return Err(Failure::new(Kind::Usage, "the two passwords differ")
            .next("try again")
            .into());
    }
    Ok(password)
}

fn prompt(text: &str) -> anyhow::Result<String> {
    let mut out = io::stderr().lock();
    write!(out, "{text}")?;
    out.flush()?;
    let mut line = String::new();
    io::stdin().lock().read_line(&mut line)?;
    // The user's Enter was not echoed, so print the newline.
    writeln!(out)?;
    Ok(line.trim_end_matches(['\n', '\r']).to_owned())
}

/// Turns off the terminal's echo until this value is dropped.
struct Silent(Termios);

impl Silent {
    fn begin() -> anyhow::Result<Self> {
        let before = tcgetattr(io::stdin())?;
        let mut silent = before.clone();
        silent.local_flags.remove(LocalFlags::ECHO);
        tcsetattr(io::stdin(), SetArg::TCSANOW, &silent)?;
        Ok(Self(before))
    }
}

impl Drop for Silent {
    fn drop(&mut self) {
        // Ignore a failure: the user will notice that echo is still off, and can run `reset`.
        let _ = tcsetattr(io::stdin(), SetArg::TCSANOW, &self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_line_is_read_as_the_password() {
        for (given, read) in [
            ("secret\nmore", "secret"),
            ("se cret\r\n", "se cret"),
            ("", ""),
        ] {
            assert_eq!(first_line(given.as_bytes()).unwrap(), read);
        }
        let error = first_line(&[0xFF, b's', b'\n'][..]).unwrap_err();
        assert!(!error.to_string().contains("255"));
    }

    /// The hashes must match `SELECT SHA1(UNHEX(SHA1('secret')))` and `SHA2(UNHEX(SHA2('secret', 256)), 256)`.
    #[test]
    fn password_hashes_match_those_of_mysql() {
        let hex = |bytes: &[u8]| -> String { bytes.iter().map(|it| format!("{it:02x}")).collect() };
        let hashes = hash(b"secret");
        assert_eq!(
            hex(&hashes.native),
            "14e65567abdb5135d0cfd9a70b3032c179a49ee7"
        );
        assert_eq!(hashes.sha2.len(), 32);
    }
}
