//! SHOW GRANTS, and a bare `SELECT CURRENT_USER()` or `SELECT USER()`. A server would name the router's account.

use vt_wire::result_set::Column;

use super::LocalReply;
use crate::rights;
use crate::state::State;

pub(super) fn show_grants(state: &State) -> LocalReply {
    let lines = state
        .known_user()
        .into_iter()
        .flat_map(|it| rights::grants(it));
    let rows = lines.map(|line| vec![Some(line.into_bytes())]);
    let title = format!("Grants for {}@%", state.user);
    LocalReply::rows(vec![Column::text(title.as_bytes())], rows.collect())
}

pub(super) fn show_user(state: &State, asked: UserName, title: &[u8]) -> LocalReply {
    let host = match asked {
        UserName::CurrentUser => "%".to_owned(),
        UserName::User => state.process.peer.ip().to_string(),
    };
    LocalReply::value(Column::text(title), format!("{}@{host}", state.user))
}

/// Which user name a query asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UserName {
    /// CURRENT_USER(): the account that the login matched.
    CurrentUser,
    /// USER(): the name and host that the client connected with.
    User,
}

/// A longer text cannot be a bare query for the user's name.
const ASKED_LENGTH_MAX: usize = 64;

/// Whether a text asks for the user's name and for nothing else.
pub(super) fn asked(sql: &[u8]) -> Option<UserName> {
    // Fast path: this runs for every short statement, and the last byte rules most of them out.
    if sql.len() > ASKED_LENGTH_MAX
        || !matches!(sql.trim_ascii_end().last(), Some(b')' | b'r' | b'R'))
    {
        return None;
    }
    let mut words = sql
        .split(|byte| byte.is_ascii_whitespace())
        .filter(|word| !word.is_empty());
    if !words.next()?.eq_ignore_ascii_case(b"select") {
        return None;
    }
    let name = words.next()?;
    if words.next().is_some() {
        return None;
    }
    let is = |known: &&str| name.eq_ignore_ascii_case(known.as_bytes());
    if ["current_user()", "current_user"].iter().any(is) {
        return Some(UserName::CurrentUser);
    }
    let users = ["user()", "session_user()", "system_user()"];
    users.iter().any(is).then_some(UserName::User)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_bare_query_for_the_user_name_is_answered_by_the_router() {
        for (sql, found) in [
            ("SELECT CURRENT_USER()", Some(UserName::CurrentUser)),
            ("select  current_user ", Some(UserName::CurrentUser)),
            ("SELECT USER()", Some(UserName::User)),
            ("SELECT SESSION_USER()", Some(UserName::User)),
            ("SELECT USER() FROM t", None),
            ("SELECT user FROM t", None),
            ("SELECT CONCAT(USER())", None),
            ("", None),
        ] {
            assert_eq!(asked(sql.as_bytes()), found, "{sql}");
        }
    }
}
