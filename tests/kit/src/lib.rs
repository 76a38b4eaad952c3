//! What the tests of all crates share: a standalone mysqld, ports, and waiting for a condition. It depends on no crate
//! of the product. Whole clusters are in `vt_tests::cluster`.

mod cache;
mod eventually;
pub mod mysqld;
pub mod ports;
pub mod starts;

pub use eventually::{Condition, PATIENCE, eventually, eventually_ok};
pub use mysqld::Mysqld;
