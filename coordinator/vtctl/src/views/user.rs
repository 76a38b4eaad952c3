//! A user of the routers as it is printed: rights, limits and required certificate.

use std::collections::BTreeMap;

use serde::Serialize;
use vt_proto::{
    user::{GrantScope, Rights},
    wire,
};

use crate::output::{list, or_dash, table};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct User {
    pub name: String,
    pub revision: u64,
    /// Rights by keyspace, as in `read,write`; `*` is every keyspace, and `shop.orders` one table.
    pub grants: BTreeMap<String, String>,
    pub connections_max: Option<u32>,
    pub statements_per_second_max: Option<u32>,
    /// The client certificate that the user must present: `any`, or its subject.
    pub certificate: Option<String>,
}

impl From<wire::UserView> for User {
    fn from(view: wire::UserView) -> Self {
        Self {
            name: view.name,
            revision: view.revision,
            grants: grants(view.grants),
            connections_max: view.connections_max,
            statements_per_second_max: view.statements_per_second_max,
            certificate: (!view.certificate.is_empty()).then_some(view.certificate),
        }
    }
}

/// Converts grants to rights by keyspace. A grant that this version cannot parse is shown with the error.
pub fn grants(messages: Vec<wire::Grant>) -> BTreeMap<String, String> {
    let entry = |grant: wire::Grant| {
        let given = grant.keyspace.clone();
        match <(GrantScope, Rights)>::try_from(grant) {
            Ok((place, rights)) => (place.to_string(), rights.to_string()),
            Err(error) => (given, error.to_string()),
        }
    };
    messages.into_iter().map(entry).collect()
}

/// Formats a table with one line for each user.
pub fn summary(users: &[User]) -> String {
    let row = |user: &User| {
        [
            user.name.clone(),
            in_words(user),
            or_dash(user.connections_max),
            or_dash(user.statements_per_second_max),
            user.revision.to_string(),
        ]
    };
    table(
        ["USER", "RIGHTS", "CONNECTIONS", "STATEMENTS/S", "REVISION"],
        users.iter().map(row),
    )
}

pub fn details(user: &User) -> String {
    list(&[
        ("user", user.name.clone()),
        ("rights", in_words(user)),
        (
            "connections",
            user.connections_max.map_or_else(
                || "no per-user limit".to_owned(),
                |limit| format!("at most {limit} per router"),
            ),
        ),
        (
            "statements",
            user.statements_per_second_max.map_or_else(
                || "no per-user limit".to_owned(),
                |limit| format!("at most {limit} per second per router"),
            ),
        ),
        (
            "certificate",
            match user.certificate.as_deref() {
                None => "not required".to_owned(),
                Some("any") => "any that is signed by the client CA".to_owned(),
                Some(subject) => format!("with the subject {subject}"),
            },
        ),
        ("revision", user.revision.to_string()),
    ])
}

fn in_words(user: &User) -> String {
    let grants = user.grants.iter();
    let words: Vec<String> = grants
        .map(|(place, rights)| format!("{rights} in {place}"))
        .collect();
    if words.is_empty() {
        "none".to_owned()
    } else {
        words.join("; ")
    }
}
