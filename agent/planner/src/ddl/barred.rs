//! Decides whether a statement would run a stored program that must not run.

use std::collections::{BTreeMap, BTreeSet};

use vt_sql::cursor::Cursor;
use vt_sql::ddl::{AlterSettings, DdlStatement, Divergence, ObjectKind, Operation};
use vt_sql::{IgnoreCase, LexOptions};

use super::programs::{Program, Programs};

/// The programs of some keyspaces, of which some are barred.
#[derive(Debug, Default)]
pub struct Barred {
    pub programs: Programs,
    /// Why a program must not run, by its index.
    pub reasons: BTreeMap<usize, String>,
    /// Each trigger's name, with `INSERT`, `UPDATE` or `DELETE`.
    pub fired_by: BTreeSet<(String, String)>,
}

impl Barred {
    /// A regular expression that matches at least the bodies that can be unsafe.
    #[must_use]
    pub fn suspect_bodies() -> String {
        let of_several = r"\bdelete\b(?!\s+from\s+[\w`.$]+\s*(where\b|order\b|limit\b|;|$))";
        let settings = Divergence::EXPRESSION_SETTINGS.map(|it| it.0);
        let all = [
            &[of_several, "get_lock"][..],
            &settings,
            &AlterSettings::STOPWORDS,
        ];
        all.concat().join("|")
    }

    /// The barred program that a client's statement would run, enable, or call from a new program, and the reason.
    #[must_use]
    pub fn met_by(&self, sql: &[u8], lex: &LexOptions) -> Option<(&Program, &str)> {
        let ddl = DdlStatement::parse(sql, lex);
        if let Some(new) = Program::of(&ddl) {
            return self.run_by(&new);
        }
        match (ddl.operation, ddl.object) {
            (Operation::Alter, ObjectKind::Event) => {
                ddl.words().find("ENABLE")?;
                let name = ddl.names.first()?.name.text();
                let mut all = self.programs.all.iter();
                self.run_by(all.find(|it| it.kind == "event" && it.name.eq_ignore_case(&name))?)
            }
            (Operation::Alter | Operation::Drop | Operation::Rename, _) => None,
            _ => self.run_by(&Program::of_statement(sql)),
        }
    }

    /// The barred program that this one is or may run, and the reason.
    #[must_use]
    pub fn run_by(&self, program: &Program) -> Option<(&Program, &str)> {
        let all = &self.programs.all;
        let mut run = BTreeSet::from_iter(all.iter().position(|it| it == program));
        let mut open = vec![program];
        while let Some(next) = open.pop() {
            let reach = self.programs.reach(next);
            let is_called = |it: &Program| {
                ["procedure", "function"].contains(&&*it.kind) && reach.routines.contains(&it.name)
            };
            let called = all.iter().filter(|it| is_called(it));
            let verbs = BTreeSet::from_iter(called.chain([next]).flat_map(verbs));
            let written = if verbs.contains("LOAD") {
                &reach.uses.tables
            } else {
                &reach.uses.written
            };
            for (index, other) in all.iter().enumerate() {
                let is_written = |table| written.iter().any(|it| it.eq_ignore_case(table));
                let fires = |verb: &&str| {
                    self.fired_by
                        .contains(&(other.name.clone(), (*verb).to_owned()))
                };
                if is_called(other) {
                    run.insert(index);
                } else if other.table.as_ref().is_some_and(is_written)
                    && verbs.iter().any(fires)
                    && run.insert(index)
                {
                    open.push(other);
                }
            }
        }
        let mut reasons = self.reasons.iter();
        let (index, reason) = reasons.find(|it| run.contains(it.0))?;
        Some((&all[*index], reason))
    }
}

/// The kinds of changes that a body may make to rows.
fn verbs(program: &Program) -> Vec<&'static str> {
    let (body, options) = (&program.body, LexOptions::default());
    let of_word = |word: &[u8]| -> &[_] {
        match &word.to_ascii_uppercase()[..] {
            b"INSERT" => &["INSERT"],
            b"UPDATE" => &["UPDATE"],
            b"DELETE" => &["DELETE"],
            b"REPLACE" => &["INSERT", "DELETE"],
            b"LOAD" => &["INSERT", "LOAD"],
            _ => &[],
        }
    };
    let words = Cursor::new(body, 0, &options);
    Vec::from_iter(words.flat_map(|it| of_word(it.span.of(body))).copied())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_statements_that_lead_to_a_barred_program_meet_it() {
        let mut barred = Barred::default();
        for (head, body) in [
            ("procedure bad", "DO 1"),
            ("function worse", "RETURN 1"),
            ("trigger worst t DELETE", "DO 1"),
            ("trigger relay u INSERT", "CALL clear()"),
            ("procedure clear", "DELETE FROM t"),
            ("procedure fill", "INSERT INTO t VALUES (1)"),
            ("view v", "SELECT worse()"),
            ("view of_t", "SELECT id FROM t"),
            ("event nightly", "CALL bad()"),
        ] {
            let words = Vec::from_iter(head.split(' ').map(str::to_owned));
            let verb = words.get(3).map(|it| (words[1].clone(), it.clone()));
            barred.fired_by.extend(verb);
            barred.programs.all.push(Program {
                kind: words[0].clone(),
                name: words[1].clone(),
                table: words.get(2).cloned(),
                body: body.into(),
            });
        }
        barred.reasons = (0..3).map(|it| (it, String::new())).collect();
        for (sql, wanted) in [
            ("CALL bad", "bad"),
            ("call other.BAD(1)", "bad"),
            ("SELECT * FROM v", "worse"),
            ("SET @a = worse()", "worse"),
            ("CREATE TABLE n SELECT worse()", "worse"),
            ("DELETE FROM t", "worst"),
            ("DELETE FROM of_t", "worst"),
            ("REPLACE t VALUES (1)", "worst"),
            ("INSERT INTO u VALUES (1)", "worst"),
            ("LOAD DATA LOCAL INFILE 'f' INTO TABLE u", "worst"),
            ("CREATE PROCEDURE n() CALL bad()", "bad"),
            ("ALTER EVENT nightly ENABLE", "bad"),
            ("ALTER EVENT nightly DISABLE", ""),
            ("CALL fill()", ""),
            ("UPDATE u SET n = 1", ""),
            ("SELECT * FROM t, u FOR UPDATE", ""),
            ("TRUNCATE t", ""),
            ("DROP PROCEDURE bad", ""),
            ("SHOW CREATE FUNCTION worse", ""),
        ] {
            let met = barred.met_by(sql.as_bytes(), &LexOptions::default());
            assert_eq!(met.map_or("", |it| &it.0.name), wanted, "{sql}");
        }
    }
}
