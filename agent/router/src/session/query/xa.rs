//! Keeps applications' XA statements apart from the branches of atomic commits. A transaction manager would roll back a
//! prepared transaction that it does not know.

use vt_proto::atomic_commit::FORMAT;
use vt_sql::{Kind, LexOptions, Lexer, Statement, Traits};
use vt_wire::Reader;
use vt_wire::packet::put_packet;

use crate::backend::renamed::packets;
use crate::backend::{Request, internal, settle};
use crate::session::{End, Session};

pub(super) fn is_recover(statement: &Statement) -> bool {
    statement.kind == Kind::Xa && !statement.traits.intersects(Traits::OF_XA)
}

/// Whether an XA statement has Vitrail's format id, as a decimal or hexadecimal number.
pub(super) fn has_reserved_format(sql: &[u8], options: &LexOptions) -> bool {
    let (decimal, hex) = (FORMAT.to_string(), format!("{FORMAT:x}"));
    Lexer::new(sql, options).any(|token| {
        let text = String::from_utf8_lossy(token.span.of(sql)).to_lowercase();
        match text.strip_prefix("0x").or(text.strip_prefix("x'")) {
            Some(digits) => digits.trim_start_matches('0').trim_end_matches('\'') == hex,
            // MySQL reads only the digits before a point or an exponent.
            None => text.trim_start_matches('0').split(['.', 'e']).next() == Some(decimal.as_str()),
        }
    })
}

impl Session {
    /// Runs XA RECOVER, and leaves Vitrail's own branches out. Users' accounts cannot list them, so the router's does.
    pub(super) async fn recover_xa(
        &mut self,
        mut request: Request,
        mut sequence: u8,
    ) -> Result<(), End> {
        let mut state = self.state.fork();
        (state.user, state.account) = (String::new(), None);
        // A session without a keyspace means the replica set of its connection.
        request.target = request.target.or(self.state.lease_target());
        let side = self.worker.side();
        let done = internal::run(side, &mut state, &mut request).await;
        settle::release(side, &mut state);
        let answer = match done {
            Ok(answer) => answer,
            Err(failure) => return self.answer_failure(failure, sequence).await,
        };
        let (format, mut out) = (FORMAT.to_string(), Vec::new());
        for (_, payload) in packets(&answer) {
            if Reader::new(payload).lenenc_bytes() != Ok(format.as_bytes()) {
                sequence = put_packet(&mut out, sequence, payload);
            }
        }
        Ok(self.write(&out).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserved_format_is_found_in_any_spelling() {
        for (sql, expected) in [
            ("XA COMMIT 'a','b',5657682", true),
            ("XA ROLLBACK 'a','b',5657682.0", true),
            ("XA ROLLBACK 'a','b',05657682E-3", true),
            ("xa rollback 0x61,0x62,0x00565452", true),
            ("XA START 'a','b',X'565452'", true),
            ("XA START '5657682','b',1", false),
            ("XA START 0x5654520a,0x62,0x1", false),
        ] {
            let found = has_reserved_format(sql.as_bytes(), &LexOptions::default());
            assert_eq!(found, expected, "{sql}");
        }
    }
}
