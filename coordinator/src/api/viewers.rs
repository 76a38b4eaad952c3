//! What a viewer and the console's public page may read: no values of rows, and no names of SQL users. Text is hidden
//! unless it is listed as harmless, so that a new field, finding or event is hidden until somebody has looked at it.
//!
//! `fields` lists the fields of messages, `messages` rewrites answers by that list, and `texts` has the rules for
//! findings, events and statements.

use tonic::Status;

use super::caller;

mod fields;
mod messages;
#[cfg(test)]
mod tests;
mod texts;

pub use messages::{body, message};
pub use texts::{event, finding, statement};

/// The placeholder for hidden text.
pub const HIDDEN: &str = "(hidden)";

/// Refuses a viewer's lookup of one user by name, because the answer would confirm a guessed name.
pub(super) fn refuse_lookup_of_user(is_lookup: bool) -> Result<(), Status> {
    if is_lookup && caller::is_viewer() {
        Err(Status::permission_denied(
            "the role viewer cannot look up an SQL user by name: list them all, or use a certificate with the role operator",
        ))
    } else {
        Ok(())
    }
}
