//! Finds the operators' rules that apply to a statement, and keeps each rule's gate and counter.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use vt_proto::inspection::keyspace_of;
use vt_proto::query_rule::{QueryRule, StatementId};
use vt_sql::{LexOptions, Lexer, TokenKind};

use super::gate::Gate;
use super::lock;

/// What rules can ask about a statement.
#[derive(Debug, Clone, Copy)]
pub struct Subject<'a> {
    /// `None` for a transaction between two statements.
    pub statement: Option<StatementId>,
    pub user: &'a str,
    pub database: &'a str,
    /// The keyspaces that the statement names.
    pub named: &'a [String],
    pub sql: &'a [u8],
    pub lex: &'a LexOptions,
}

impl Subject<'_> {
    pub fn keyspaces(&self) -> impl Iterator<Item = &str> {
        let named = self.named.iter().map(String::as_str);
        named.chain([keyspace_of(self.database)])
    }

    #[must_use]
    pub fn meets(&self, rule: &QueryRule) -> bool {
        let is_in = |name: &str| self.keyspaces().any(|it| it == name);
        rule.statement.is_none_or(|it| Some(it) == self.statement)
            && rule.user.as_ref().is_none_or(|it| it.as_str() == self.user)
            && rule.keyspace.as_ref().is_none_or(|it| is_in(it.as_str()))
            && (rule.comment.is_empty() || has_tag(self.sql, self.lex, &rule.comment))
            && is_in_force(rule)
    }
}

#[must_use]
pub fn is_in_force(rule: &QueryRule) -> bool {
    let now = || SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    rule.until_unix_ms == 0 || !rule.has_expired(now().as_millis() as u64)
}

/// Whether a comment has `KEY=VALUE`, written as `KEY='VALUE'` by sqlcommenter, or as `KEY:VALUE` by Rails.
fn has_tag(sql: &[u8], lex: &LexOptions, tag: &str) -> bool {
    let Some((key, value)) = tag
        .split_once('=')
        .filter(|_| sql.windows(2).any(|it| it == b"/*"))
    else {
        return false;
    };
    let is_tag = |pair: &[u8]| {
        let written = pair.trim_ascii().strip_prefix(key.as_bytes());
        let Some([b'=' | b':', written @ ..]) = written else {
            return false;
        };
        let unquoted = written
            .strip_prefix(b"'")
            .and_then(|it| it.strip_suffix(b"'"));
        let written = unquoted.unwrap_or(written);
        written == value.as_bytes() || decoded(written) == value.as_bytes()
    };
    let comments = Lexer::new(sql, lex).filter(|it| it.kind == TokenKind::Comment);
    let mut texts =
        comments.filter_map(|it| it.span.of(sql).strip_prefix(b"/*")?.strip_suffix(b"*/"));
    texts.any(|it| it.split(|byte| *byte == b',').any(is_tag))
}

/// Undoes the URL encoding of sqlcommenter.
fn decoded(mut text: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    while let [first, rest @ ..] = text {
        let digits = rest.get(..2).filter(|_| *first == b'%');
        let byte = digits.and_then(|it| vt_sql::value::unhex(it)?.pop());
        bytes.push(byte.unwrap_or(*first));
        text = &rest[if byte.is_some() { 2 } else { 0 }..];
    }
    bytes
}

/// By the rule's id, which a changed rule does not keep.
#[derive(Debug, Default)]
pub struct RuleStates(Mutex<BTreeMap<u64, RuleState>>);

#[derive(Debug, Default)]
struct RuleState {
    gate: Option<Arc<Gate>>,
    affected: u64,
}

impl RuleStates {
    pub fn gate(&self, rule: &QueryRule) -> Arc<Gate> {
        let new = || Gate::new(usize::try_from(rule.value).unwrap_or(usize::MAX), 0);
        Arc::clone(
            lock(&self.0)
                .entry(rule.id)
                .or_default()
                .gate
                .get_or_insert_with(new),
        )
    }

    /// Counts a statement that the rule refuses, delays or stops. Returns false for a dry run, which must not do that.
    pub fn count(&self, rule: &QueryRule) -> bool {
        lock(&self.0).entry(rule.id).or_default().affected += 1;
        !rule.is_dry_run
    }

    pub fn counts(&self) -> Vec<(u64, u64)> {
        lock(&self.0)
            .iter()
            .map(|(id, it)| (*id, it.affected))
            .collect()
    }

    /// Forgets the rules that were removed or have expired, and lets the statements run that wait for them.
    pub fn keep_only(&self, rules: &[QueryRule]) {
        lock(&self.0).retain(|id, state| {
            let is_kept = rules.iter().any(|it| it.id == *id && is_in_force(it));
            if let Some(gate) = state.gate.as_ref().filter(|_| !is_kept) {
                gate.set_limit(usize::MAX);
            }
            is_kept
        });
    }
}

#[cfg(test)]
mod tests {
    use vt_proto::query_rule::Action;

    use super::*;

    #[test]
    fn a_tag_is_found_only_as_a_whole_pair_in_a_comment() {
        for (sql, expected) in [
            ("SELECT 1 /*action='a',route='%2Fshop%2Fsearch'*/", true),
            ("/* route:/shop/search, job:x */ SELECT 1", true),
            ("SELECT 1 /*route='/shop/search/all'*/", false),
            ("SELECT 1 /*old_route='/shop/search',route='%'*/", false),
            ("SELECT '/*route=/shop/search*/'", false),
        ] {
            let found = has_tag(sql.as_bytes(), &LexOptions::default(), "route=/shop/search");
            assert_eq!(found, expected, "{sql}");
        }
    }

    #[test]
    fn a_rule_applies_if_all_its_conditions_are_met_and_it_has_not_expired() {
        let id = StatementId::of_key(b"SELECT ?");
        let subject = Subject {
            statement: Some(id),
            user: "app",
            database: "shop@replica",
            named: &["stock".to_owned()],
            sql: b"SELECT 1",
            lex: &LexOptions::default(),
        };
        for (statement, user, keyspace, until_unix_ms, expected) in [
            (Some(id), "app", "shop", u64::MAX, true),
            (None, "", "stock", 0, true),
            (Some(id), "reports", "", 0, false),
            (Some(id), "", "blog", 0, false),
            (Some(StatementId::default()), "app", "", 0, false),
            (Some(id), "", "", 1, false),
        ] {
            let rule = QueryRule {
                statement,
                user: user.parse().ok(),
                keyspace: keyspace.parse().ok(),
                until_unix_ms,
                ..QueryRule::new(Action::Block, 1)
            };
            assert_eq!(subject.meets(&rule), expected, "{rule:?}");
        }
    }
}
