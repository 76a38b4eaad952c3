//! Checks the lexer and classifier: tokens and statements cover the SQL without gaps or overlaps, and a statement's
//! classification does not depend on its constants.

use vt_sql::{
    Kind, LexOptions, Lexer, Plan, Span, Statement, Token, TokenKind, Traits, classify,
    find_traceparent, statements, summarize,
};

use crate::choices::Choices;
use crate::disguise::{Names, disguised};

/// Lexes and classifies arbitrary bytes, in a character set and SQL mode chosen by the input.
pub fn check(input: &[u8]) {
    let mut choices = Choices::new(input);
    let options = choices.lex_options();
    let seed = choices.byte();
    let sql = choices.rest();
    tokens_cover(sql, &options);
    let found: Vec<_> = statements(sql, &options).collect();
    statements_cover(sql, &options, &found);
    assert_eq!(found.first(), Some(&classify(sql, &options)));
    let mut from = 0;
    for statement in &found {
        ranges_are_of_the_statement(sql, from, &options, statement);
        is_planned(statement);
        from = statement.rest.unwrap_or(sql.len());
    }
    constants_do_not_matter(sql, &options, &found, seed);
    traces_do_not_matter(sql, &options, &found);
}

fn tokens_cover(sql: &[u8], options: &LexOptions) {
    let mut at = 0;
    for token in Lexer::new(sql, options) {
        assert_eq!(token.span.start, at);
        assert!(token.span.end > at, "an empty token");
        at = token.span.end;
        assert!(
            looks_like_its_kind(token.kind, token.span.of(sql), options),
            "{token:?}"
        );
    }
    assert_eq!(at, sql.len());
}

fn looks_like_its_kind(kind: TokenKind, text: &[u8], options: &LexOptions) -> bool {
    let begins =
        |with: &[u8]| text.len() >= with.len() && text[..with.len()].eq_ignore_ascii_case(with);
    match kind {
        TokenKind::Whitespace => {
            text.iter().all(|byte| b" \t\n\r\x0B\x0C".contains(byte))
                || matches!(text, [0xA0 | 0xFF])
        }
        TokenKind::Comment => begins(b"#") || begins(b"--") || begins(b"/*"),
        TokenKind::VersionCommentOpen => begins(b"/*!") && text[3..].iter().all(u8::is_ascii_digit),
        TokenKind::OpenVersionComment => begins(b"/*!") && options.server_version.is_none(),
        TokenKind::Unclear => {
            begins(b"--")
                || begins(b"/*!")
                || begins(b"$")
                || text.ends_with(b"e")
                || text.ends_with(b"E")
        }
        TokenKind::VersionCommentClose => text == b"*/",
        TokenKind::OptimizerHint => begins(b"/*+"),
        TokenKind::Word => text.iter().all(|byte| {
            // After a multi-byte character's lead byte, a word may contain bytes that are otherwise no part of a name.
            byte.is_ascii_alphanumeric() || b"_$".contains(byte) || !text.is_ascii()
        }),
        TokenKind::QuotedName => begins(b"`") || options.ansi_quotes && begins(b"\""),
        TokenKind::Text => begins(b"'") || begins(b"n'") || !options.ansi_quotes && begins(b"\""),
        TokenKind::Number => text[0].is_ascii_digit() || begins(b"."),
        TokenKind::Hex => begins(b"0x") || begins(b"x'"),
        TokenKind::Bit => begins(b"0b") || begins(b"b'"),
        TokenKind::UserVariable => begins(b"@") && !begins(b"@@"),
        TokenKind::SystemVariable => begins(b"@@"),
        TokenKind::Placeholder => text == b"?",
        TokenKind::Semicolon => text == b";",
        TokenKind::Symbol => text.len() == 1,
    }
}

/// Checks that statements begin and end with a token, with only whitespace, comments and one `;` between them.
fn statements_cover(sql: &[u8], options: &LexOptions, found: &[Statement]) {
    assert!(!found.is_empty());
    let mut from = 0;
    for (index, statement) in found.iter().enumerate() {
        let mut tokens = Lexer::from_offset(sql, from, options);
        let Span { start, end } = statement.span;
        assert!(from <= start && start <= end && end <= sql.len());
        let mut next = tokens.find(|token| !token.kind.is_trivia());
        assert_eq!(next.map_or(sql.len(), |token| token.span.start), start);
        let mut inside = 0;
        while let Some(token) = next.filter(|token| token.span.start < end) {
            inside += usize::from(!token.kind.is_trivia());
            assert!(token.span.end <= end, "ends inside a token");
            next = tokens.next();
        }
        assert_eq!(inside == 0, statement.kind == Kind::Empty);
        // Trailing whitespace and comments may or may not be part of the statement. Its semicolon comes next.
        next = next
            .filter(|token| !token.kind.is_trivia())
            .or_else(|| next.and_then(|_| tokens.find(|token| !token.kind.is_trivia())));
        assert!(next.is_none_or(|token| token.kind == TokenKind::Semicolon));
        if let Some(semicolon) = next {
            is_the_same_alone(&sql[..semicolon.span.end], from, options, statement);
        }
        // A version comment that opens before the next statement belongs to that one.
        let begins =
            |token: &Token| token.kind == TokenKind::VersionCommentOpen || !token.kind.is_trivia();
        let has_more = tokens.clone().any(|token| !token.kind.is_trivia());
        let behind = tokens.find(begins).filter(|_| has_more);
        assert_eq!(statement.rest, behind.map(|token| token.span.start));
        assert_eq!(statement.rest.is_some(), index + 1 < found.len());
        from = statement.rest.unwrap_or(sql.len());
    }
}

/// Checks that a statement is classified the same without the text before and after it. `sql` ends with the statement.
fn is_the_same_alone(sql: &[u8], from: usize, options: &LexOptions, statement: &Statement) {
    let alone = classify(&sql[from..], options);
    let moved = |span: &Span| Span::new(span.start + from, span.end + from);
    assert_eq!(moved(&alone.span), statement.span);
    assert!(
        same_kind(&alone.kind, &statement.kind) && (from > 0 || alone.kind == statement.kind),
        "{:?} alone, else {:?}",
        alone.kind,
        statement.kind
    );
    assert!(
        alone
            .schemas
            .iter()
            .map(moved)
            .eq(statement.schemas.iter().copied())
    );
    // These traits may come from the text after the statement: a version comment, or text that is ambiguous to lex.
    let behind = Traits::OPEN_VERSION_COMMENT | Traits::UNCLEAR;
    assert_eq!(
        alone.traits | behind,
        statement.traits | behind,
        "{:?}",
        statement.traits
    );
    assert_eq!(alone.rest, None);
}

fn same_kind(one: &Kind, other: &Kind) -> bool {
    std::mem::discriminant(one) == std::mem::discriminant(other)
}

/// Checks that each span in a classified statement covers whole tokens of that statement.
fn ranges_are_of_the_statement(
    sql: &[u8],
    from: usize,
    options: &LexOptions,
    statement: &Statement,
) {
    let end = statement.span.end;
    let tokens: Vec<_> = Lexer::from_offset(sql, from, options)
        .take_while(|token| token.span.start < end)
        .collect();
    assert!(statement.schemas.is_sorted(), "schemas out of order");
    for schema in &statement.schemas {
        let token = tokens.iter().find(|token| token.span == *schema);
        assert!(
            token.is_some_and(|token| token.kind.is_name()),
            "{schema:?} is not a name"
        );
        let name = schema.name_of(sql);
        assert!(name.len() <= schema.end - schema.start);
    }
    let begins = |at: usize| at == end || tokens.iter().any(|token| token.span.start == at);
    let ends = |at: usize| tokens.iter().any(|token| token.span.end == at);
    let is_range = |span: &Span| *span == Span::default() || begins(span.start) && ends(span.end);
    match &statement.kind {
        Kind::Set(assignments) => {
            for assignment in assignments {
                assert!(is_range(&assignment.value), "{assignment:?}");
                assert!(!assignment.name.iter().any(u8::is_ascii_uppercase));
            }
        }
        Kind::Vexplain { from } => assert!(begins(*from) && ends(*from)),
        Kind::CreateDatabase { name, .. }
        | Kind::DropDatabase { name, .. }
        | Kind::AlterDatabase { name: Some(name) }
        | Kind::Savepoint { name }
        | Kind::RollbackToSavepoint { name }
        | Kind::ReleaseSavepoint { name }
        | Kind::Prepare { name }
        | Kind::Execute { name }
        | Kind::Deallocate { name }
        | Kind::Use { database: name } => assert!(is_range(name), "{name:?}"),
        _ => {}
    }
}

fn is_planned(statement: &Statement) {
    let plan = Plan::unsharded(statement);
    assert_eq!(plan, Plan::unsharded(statement));
    assert!(!plan.to_string().is_empty());
    if let Plan::Refuse(reason) = plan {
        assert_eq!(reason.message(), reason.to_string());
    }
}

/// Checks that a leading `traceparent` comment changes no statement, and that trace ids are found only in comments.
fn traces_do_not_matter(sql: &[u8], options: &LexOptions, found: &[Statement]) {
    const COMMENT: &[u8] =
        b"/*traceparent='00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01'*/";
    let commented = [COMMENT, sql].concat();
    let others: Vec<_> = statements(&commented, options).collect();
    are_alike(found, &others);
    assert!(find_traceparent(&commented, options).is_some());
    if let Some((parent, at)) = find_traceparent(sql, options)
        && parent.is_sampled
    {
        let mut tokens = Lexer::new(sql, options);
        let token = tokens.find(|token| token.span.start <= at && at < token.span.end);
        assert!(token.is_some_and(|token| token.kind == TokenKind::Comment));
    }
    assert!(summarize(sql, options).len() <= 255);
}

/// Checks that changing constants, whitespace, comments and quoted names does not change the classification.
fn constants_do_not_matter(sql: &[u8], options: &LexOptions, found: &[Statement], seed: u8) {
    // Skip statements that are ambiguous to lex: the next byte may change their meaning, and they are refused anyway.
    if found.iter().any(|it| it.traits.contains(Traits::UNCLEAR)) {
        return;
    }
    // Rewrite each statement separately: a version comment left open in one is not open in the next.
    let (mut other, mut from) = (Vec::new(), 0);
    for statement in found {
        let end = statement.rest.unwrap_or(sql.len());
        other.extend(disguised(&sql[from..end], options, seed, Names::Other));
        from = end;
    }
    let others: Vec<_> = statements(&other, options).collect();
    are_alike(found, &others);
}

fn are_alike(found: &[Statement], others: &[Statement]) {
    assert_eq!(found.len(), others.len());
    for (one, other) in found.iter().zip(others) {
        assert!(
            same_kind(&one.kind, &other.kind),
            "{:?} and {:?}",
            one.kind,
            other.kind
        );
        assert_eq!(one.traits, other.traits);
        assert_eq!(one.schemas.len(), other.schemas.len());
    }
}
