//! The comment with which a workflow's DDL begins, for readers of the binary log.

use super::DDL_MARK;

/// The kind of a workflow's DDL, as recorded in its leading comment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mark {
    /// The DDL affects only tables that applications do not use.
    Internal,
    /// The cut-over to a keyspace's new shards, or to a changed table that no single statement describes.
    Switch,
    /// The cut-over to shards that have the same tables and lookups as the old shards.
    Split,
    /// The DDL unlocks the read-only copy of this schema that a shard move left, to drop it or move the shard back.
    OldCopy { schema: String },
    /// The cut-over of an online schema change, which has the effect of running `statement` in `schema`.
    Alter {
        schema: String,
        statement: String,
        /// The status variables for the statement's QUERY event. The logs of release 0.3.0 lack them.
        status: Vec<u8>,
    },
    /// Like `Alter`, in all shards of a replica set. `schema` is the first of them.
    AlterShards {
        schema: String,
        statement: String,
        status: Vec<u8>,
        /// Whether rows are logged alike before and after it.
        keeps_columns: bool,
    },
}

impl Mark {
    /// Builds the SQL comment for this mark. Texts are hex-encoded, so that they cannot close the comment.
    pub fn comment(&self, id: u64) -> String {
        let hex = |text: &str| format!("0x{}", crate::hex(text.as_bytes()));
        match self {
            Self::Internal => format!("{DDL_MARK}{id} internal */ "),
            Self::Switch => format!("{DDL_MARK}{id} switch */ "),
            Self::Split => format!("{DDL_MARK}{id} split */ "),
            Self::OldCopy { schema } => format!("{DDL_MARK}{id} old-copy {} */ ", hex(schema)),
            Self::AlterShards {
                schema,
                statement,
                status,
                keeps_columns,
            } => {
                format!(
                    "{DDL_MARK}{id} switch alter {} {} {keeps_columns} 0x{} */ ",
                    hex(schema),
                    hex(statement),
                    crate::hex(status)
                )
            }
            Self::Alter {
                schema,
                statement,
                status,
            } => {
                format!(
                    "{DDL_MARK}{id} alter {} {} 0x{} */ ",
                    hex(schema),
                    hex(statement),
                    crate::hex(status)
                )
            }
        }
    }

    /// The workflow's id and the mark, if the statement begins with such a comment.
    pub fn of(statement: &[u8]) -> Option<(u64, Self)> {
        // MySQL logs a view or a stored program with a beginning of its own, so there the comment comes later.
        let is_rewritten = [&b"CREATE DEFINER="[..], b"CREATE ALGORITHM="]
            .iter()
            .any(|it| statement.starts_with(it));
        let mut starts =
            statement
                .windows(DDL_MARK.len())
                .take(if is_rewritten { usize::MAX } else { 1 });
        let statement = &statement[starts.position(|it| it == DDL_MARK.as_bytes())?..];
        let mut words = statement
            .strip_prefix(DDL_MARK.as_bytes())?
            .split(|it| *it == b' ');
        let mut word = || std::str::from_utf8(words.next()?).ok();
        let text = |hex: &str| String::from_utf8(crate::prepared::bytes(hex)).ok();
        let status = |word: Option<&str>| {
            let hex = word.filter(|it| it.starts_with("0x"));
            hex.map(crate::prepared::bytes).unwrap_or_default()
        };
        let id = word()?.parse().ok()?;
        let mark = match word()? {
            "internal" => Self::Internal,
            "switch" if word() == Some("alter") => Self::AlterShards {
                schema: text(word()?)?,
                statement: text(word()?)?,
                keeps_columns: word()?.parse().ok()?,
                status: status(word()),
            },
            "switch" => Self::Switch,
            "split" => Self::Split,
            "old-copy" => Self::OldCopy {
                schema: text(word()?)?,
            },
            "alter" => Self::Alter {
                schema: text(word()?)?,
                statement: text(word()?)?,
                status: status(word()),
            },
            _ => return None,
        };
        Some((id, mark))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_marker_comment_on_workflow_ddl_is_parsed_back_whatever_the_statement_contains() {
        let alter = Mark::Alter {
            schema: "shop".to_owned(),
            statement: "ALTER TABLE t COMMENT '*/ é'".to_owned(),
            status: b"\0*/".to_vec(),
        };
        let old_copy = Mark::OldCopy {
            schema: "shop$_80".to_owned(),
        };
        let in_shards = Mark::AlterShards {
            schema: "shop$_80".to_owned(),
            statement: "ALTER TABLE t FORCE".to_owned(),
            status: vec![18, 45, 0],
            keeps_columns: true,
        };
        for mark in [
            Mark::Internal,
            Mark::Switch,
            Mark::Split,
            old_copy,
            alter,
            in_shards,
        ] {
            let sql = format!("{}RENAME TABLE a TO b", mark.comment(7));
            assert_eq!(sql.matches("*/").count(), 1);
            assert_eq!(Mark::of(sql.as_bytes()), Some((7, mark)));
        }
        let trigger = format!(
            "CREATE DEFINER=`a`@`%` TRIGGER {}t",
            Mark::Internal.comment(7)
        );
        assert_eq!(Mark::of(trigger.as_bytes()), Some((7, Mark::Internal)));
        assert_eq!(Mark::of(b"/* other */ DO 0"), None);
    }

    #[test]
    fn the_mark_of_an_earlier_release_has_no_status_variables() {
        let alter = Mark::Alter {
            schema: "s".to_owned(),
            statement: "A".to_owned(),
            status: Vec::new(),
        };
        assert_eq!(
            Mark::of(b"/* vitrail workflow 7 alter 0x73 0x41 */ RENAME"),
            Some((7, alter))
        );
    }
}
