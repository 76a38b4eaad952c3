//! Decides the steps of workflows: when to switch, to stop and to clean up.
//!
//! What differs between the kinds of workflows is in `kinds`, one file for each. A kind switches in one of two ways: by a
//! RENAME TABLE on a primary (`renames`), or by a commit that hands its data to another replica set (`handover`).

mod handover;
pub mod history;
pub(crate) mod kinds;
mod layouts;
mod lost;
mod records;
mod renames;
mod routes;
mod situation;
mod view;

pub use self::kinds::judge;
pub use self::records::{changes, decide, event, order, orders};
pub use self::routes::{last_switch, newest_handovers, newest_layouts, routes, routing_rules};
pub use self::situation::{Situation, is_in_doubt, lacks_room, sets, unfinished};
pub use self::view::{find, shard_usage, view};
