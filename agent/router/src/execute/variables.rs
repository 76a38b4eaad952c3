//! User variables in a sharded keyspace. They stay on the session's own connection; the planner passes their values to
//! other servers.

use vt_planner::sharding::{Plan, Refusal};
use vt_sql::{Kind, LexOptions, Lexer, Scope, Statement, TokenKind, Traits, splice::quoted};

use crate::catalog::StatementCatalog;

/// Rewrites `SET @a = (SELECT ..), @b = 1` as `SELECT (SELECT ..), 1 INTO @a, @b`. `None` for any other SET.
pub fn as_query(statement: &Statement, sql: &[u8]) -> Option<Vec<u8>> {
    let Kind::Set(assignments) = &statement.kind else {
        return None;
    };
    let (mut values, mut names) = (Vec::new(), Vec::new());
    for assignment in assignments {
        (assignment.scope == Scope::User).then_some(())?;
        values.push(assignment.value.of(sql));
        names.push([b"@", &quoted(&assignment.name)[..]].concat());
    }
    Some(
        [
            b"SELECT ",
            &values.join(&b", "[..])[..],
            b" INTO ",
            &names.join(&b", "[..]),
        ]
        .concat(),
    )
}

/// Whether a CREATE TRIGGER uses a user variable. Its traits do not cover the trigger's body.
pub fn has_variable_in_trigger(sql: &[u8], options: &LexOptions) -> bool {
    let mut tokens = Lexer::new(sql, options);
    tokens.any(|it| it.span.of(sql).eq_ignore_ascii_case(b"TRIGGER"))
        && tokens.any(|it| it.kind == TokenKind::UserVariable)
}

/// Refuses a write that would assign a variable on another connection than the session's.
pub fn check_assignments(
    catalog: &StatementCatalog,
    traits: Traits,
    plan: &mut Plan,
) -> Result<(), Refusal> {
    if !traits.contains(Traits::ASSIGNS_USER_VARIABLE) {
        return Ok(());
    }
    let mut elsewhere = plan
        .route
        .parts_mut()
        .into_iter()
        .filter(|it| Some(it.set) != catalog.variables_set);
    if elsewhere.any(|it| it.text.bytes.windows(2).any(|it| it == b":=")) {
        Err(Refusal::Construct(
            "assigning a user variable in a write to another replica set; number rows with ROW_NUMBER(), or SET the variable first".to_owned(),
        ))
    } else {
        Ok(())
    }
}
