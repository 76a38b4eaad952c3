//! Splits every form of SET into assignments. Values are kept as bytes and not evaluated.

use std::borrow::Cow;

use super::Head;
use crate::cursor::{Cursor, Item};
use crate::keyword::Keyword;
use crate::statement::{Assignment, Kind, Scope};
use crate::token::{Span, TokenKind, unquote};
use crate::traits::Traits;

/// The most assignments in a SET: each takes 20 times its text's memory. `Unsupported::TooLarge` repeats the number.
const ASSIGNMENTS_MAX: usize = 100_000;

pub(super) fn head(cursor: &mut Cursor<'_>) -> Head {
    use Keyword as K;
    match cursor.peek_keyword() {
        K::Transaction => transaction(Scope::NextTransaction),
        K::Global if second_keyword(cursor) == K::Transaction => transaction(Scope::Global),
        K::Session | K::Local if second_keyword(cursor) == K::Transaction => {
            transaction(Scope::Session)
        }
        K::Password | K::Role => Head::with(Kind::Account, Traits::IMPLICIT_COMMIT),
        K::Default if second_keyword(cursor) == K::Role => {
            Head::with(Kind::Account, Traits::IMPLICIT_COMMIT)
        }
        K::Resource => Head::of(Kind::Administration),
        _ => assignments(cursor),
    }
}

/// Whether the value is InnoDB or DEFAULT. False for a variable, whose value is not known here.
fn is_innodb(value: Span, cursor: &Cursor<'_>) -> bool {
    let name = unquote(cursor.text_of(value));
    name.eq_ignore_ascii_case(b"innodb") || name.eq_ignore_ascii_case(b"default")
}

fn transaction(scope: Scope) -> Head {
    let traits = match scope {
        Scope::NextTransaction => Traits::NEXT_TRANSACTION,
        _ => Traits::NONE,
    };
    Head::with(Kind::SetTransaction { scope }, traits)
}

fn second_keyword(cursor: &Cursor<'_>) -> Keyword {
    cursor
        .clone()
        .nth(1)
        .map_or(Keyword::None, |item| item.keyword)
}

fn assignments(cursor: &mut Cursor<'_>) -> Head {
    let mut list = Vec::new();
    let mut traits = Traits::NONE;
    while cursor.peek().is_some() {
        let Some((scope, name)) = target(cursor) else {
            // An assignment that cannot be parsed may set anything.
            traits |= Traits::UNCLEAR;
            break;
        };
        match scope {
            Scope::User => traits |= Traits::ASSIGNS_USER_VARIABLE,
            Scope::NextTransaction => traits |= Traits::NEXT_TRANSACTION,
            Scope::Session if name == b"autocommit" => traits |= Traits::MAY_COMMIT,
            _ => {}
        }
        let (value, has_more) = value(cursor);
        if scope != Scope::User && name == b"default_storage_engine" && !is_innodb(value, cursor) {
            traits |= Traits::OTHER_ENGINE;
        }
        list.push(Assignment { scope, name, value });
        if !has_more {
            break;
        }
        if list.len() == ASSIGNMENTS_MAX {
            traits |= Traits::TOO_LARGE;
            break;
        }
    }
    Head::with(Kind::Set(list), traits)
}

/// Reads the left side of an assignment, and skips the `=` or `:=` after it.
fn target(cursor: &mut Cursor<'_>) -> Option<(Scope, Vec<u8>)> {
    use Keyword as K;
    let first = cursor.next()?;
    let is_name_of_variable = cursor
        .peek()
        .is_none_or(|next| matches!(next.symbol, b'=' | b':' | b'.'));
    if !is_name_of_variable {
        let scope = match first.keyword {
            K::Names => return Some((Scope::Names, Vec::new())),
            K::Charset => return Some((Scope::CharacterSet, Vec::new())),
            K::Char | K::Character => {
                cursor.accept(Keyword::Set);
                return Some((Scope::CharacterSet, Vec::new()));
            }
            K::Global => Scope::Global,
            K::Session | K::Local => Scope::Session,
            K::Persist => Scope::Persist,
            K::PersistOnly => Scope::PersistOnly,
            _ => return None,
        };
        let item = cursor.next()?;
        return Some((scope, dotted_name(item, cursor)));
    }
    let target = match first.kind {
        TokenKind::UserVariable => {
            let name = lower(cursor.text(first).get(1..).unwrap_or_default());
            skip_assignment_sign(cursor);
            (Scope::User, name)
        }
        TokenKind::SystemVariable => {
            let mut name = Cow::Borrowed(cursor.text(first));
            // MySQL allows whitespace around the dot, as in `@@session .name`, so join the parts.
            while let Some(part) = next_part(cursor) {
                name.to_mut().extend_from_slice(part);
            }
            skip_assignment_sign(cursor);
            system_variable(&name)
        }
        kind if kind.is_name() => (Scope::Session, dotted_name(first, cursor)),
        _ => return None,
    };
    Some(target)
}

/// Reads a name with its dotted parts, and skips the assignment sign after it.
fn dotted_name(first: Item, cursor: &mut Cursor<'_>) -> Vec<u8> {
    let mut name = lower(cursor.text(first));
    while let Some(part) = next_part(cursor) {
        name.extend_from_slice(&lower(part));
    }
    skip_assignment_sign(cursor);
    name
}

/// A dot or a name, if the next token is one.
fn next_part<'a>(cursor: &mut Cursor<'a>) -> Option<&'a [u8]> {
    let next = cursor
        .peek()
        .filter(|next| next.symbol == b'.' || next.kind.is_name())?;
    cursor.next();
    Some(cursor.text(next))
}

fn skip_assignment_sign(cursor: &mut Cursor<'_>) {
    while cursor
        .peek()
        .is_some_and(|next| matches!(next.symbol, b':' | b'='))
    {
        cursor.next();
    }
}

/// Parses `@@scope.name` or `@@name`. An unscoped isolation level or access mode applies to one transaction only.
fn system_variable(text: &[u8]) -> (Scope, Vec<u8>) {
    const SCOPES: [(&[u8], Scope); 5] = [
        (b"global.", Scope::Global),
        (b"session.", Scope::Session),
        (b"local.", Scope::Session),
        (b"persist.", Scope::Persist),
        (b"persist_only.", Scope::PersistOnly),
    ];
    let name = text.get(2..).unwrap_or_default();
    for (prefix, scope) in SCOPES {
        if name.len() > prefix.len() && name[..prefix.len()].eq_ignore_ascii_case(prefix) {
            return (scope, lower(&name[prefix.len()..]));
        }
    }
    let name = lower(name);
    let scope = match name.as_slice() {
        b"transaction_isolation" | b"transaction_read_only" => Scope::NextTransaction,
        _ => Scope::Session,
    };
    (scope, name)
}

fn lower(name: &[u8]) -> Vec<u8> {
    unquote(name).to_ascii_lowercase()
}

/// Reads an expression up to the next comma outside parentheses. Also returns whether there was a comma.
fn value(cursor: &mut Cursor<'_>) -> (Span, bool) {
    let mut depth = 0usize;
    let mut span: Option<Span> = None;
    while let Some(item) = cursor.peek() {
        match item.symbol {
            b'(' => depth += 1,
            b')' => depth = depth.saturating_sub(1),
            b',' if depth == 0 => {
                cursor.next();
                return (span.unwrap_or_default(), true);
            }
            _ => {}
        }
        cursor.next();
        let start = span.map_or(item.span.start, |span| span.start);
        span = Some(Span::new(start, item.span.end));
    }
    (span.unwrap_or_default(), false)
}
