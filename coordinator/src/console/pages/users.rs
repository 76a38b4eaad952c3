//! The users page: each user's rights and limits.

use maud::html;

use crate::console::{
    parts::{button, filter, or_dash, table},
    view::{Page, View},
};

pub fn page(view: &View<'_>) -> Page {
    let users = view
        .state()
        .users
        .values()
        .map(|it| &it.value)
        .filter(|it| view.shows(|| view.private(it.name.as_str()).to_owned()));
    Page {
        title: format!("Users of the routers: {}", view.state().users.len()),
        summary: "Each router also accepts the users in its users file. Create users and change their rights with `vtctl user`.".to_owned(),
        tools: filter(view),
        body: table("Users", "Name|Rights|Certificate|Connections|Statements/s|Change", users, |user| html! {
            th scope="row" { (view.private(user.name.as_str())) }
            td { @for (place, rights) in &user.grants { div { (rights) " in " (place) } } }
            td { (or_dash(user.certificate.as_ref().map(|it| view.private(&it.to_string()).to_owned()))) }
            td { (or_dash(user.connections_max)) }
            td { (or_dash(user.statements_per_second_max)) }
            td { (button(view, "drop-user", &user.name, "Drop")) }
        }),
    }
}
