//! The limits of one keyspace's vschema. They apply to new input only: what is stored is always read.

/// The most tables in one keyspace.
pub const TABLES_MAX: usize = 10_000;
/// The limit on the total size of all table names and their JSON, as `vtctl` sends it (without white space).
pub const BYTES_MAX: usize = 4 << 20;
/// The deepest nesting of JSON objects and arrays in a document. The format itself needs six levels.
pub const DEPTH_MAX: usize = 32;
/// The size limit of one ALTER VSCHEMA statement.
pub const STATEMENT_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Exceeded {
    #[error(
        "the vschema has {0} tables, but the limit is {TABLES_MAX}: divide them among several keyspaces"
    )]
    Tables(usize),
    #[error(
        "the vschema has {0} bytes without white space, but the limit is {BYTES_MAX} (4 MiB): divide its tables among several keyspaces"
    )]
    Bytes(usize),
    #[error("the vschema's JSON is nested deeper than the limit of {DEPTH_MAX} levels")]
    Depth,
    #[error(
        "the ALTER VSCHEMA statement has {0} bytes, but the limit is {STATEMENT_BYTES_MAX} (1 MiB)"
    )]
    Statement(usize),
}

pub fn check_size(tables: usize, bytes: usize) -> Result<(), Exceeded> {
    if tables > TABLES_MAX {
        Err(Exceeded::Tables(tables))
    } else if bytes > BYTES_MAX {
        Err(Exceeded::Bytes(bytes))
    } else {
        Ok(())
    }
}

pub fn check_statement(sql: &[u8]) -> Result<(), Exceeded> {
    match sql.len() {
        ..=STATEMENT_BYTES_MAX => Ok(()),
        bytes => Err(Exceeded::Statement(bytes)),
    }
}

/// Checks the nesting of JSON that starts `depth` levels deep. It only counts brackets, so it can run before a parser.
pub fn check_depth(json: &str, mut depth: usize) -> Result<(), Exceeded> {
    let (mut bytes, mut is_in_string) = (json.bytes(), false);
    while let Some(byte) = bytes.next() {
        match (byte, is_in_string) {
            (b'\\', true) => drop(bytes.next()),
            (b'"', _) => is_in_string = !is_in_string,
            (b'{' | b'[', false) if depth >= DEPTH_MAX => return Err(Exceeded::Depth),
            (b'{' | b'[', false) => depth += 1,
            (b'}' | b']', false) => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nesting_depth_counts_only_brackets_outside_strings() {
        let nested = |depth| format!("{}{}", "[".repeat(depth), "]".repeat(depth));
        assert_eq!(check_depth(&nested(DEPTH_MAX).repeat(2), 0), Ok(()));
        assert_eq!(check_depth(&nested(DEPTH_MAX + 1), 0), Err(Exceeded::Depth));
        assert_eq!(check_depth(&nested(DEPTH_MAX), 1), Err(Exceeded::Depth));
        let brackets = "[".repeat(DEPTH_MAX + 1);
        assert_eq!(check_depth(&format!(r#""\"{brackets}""#), 0), Ok(()));
        assert_eq!(
            check_depth(&format!(r#""\\"{brackets}"#), 0),
            Err(Exceeded::Depth)
        );
    }
}
