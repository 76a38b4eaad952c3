//! What the tests of all crates share: a standalone mysqld, ports, signals, and waiting for a condition. It depends on no crate
//! of the product. Whole clusters are in `vt_tests::cluster`.

mod eventually;
pub mod faults;
pub mod mysqld;
mod places;
pub mod ports;

pub use eventually::{Condition, PATIENCE, eventually, eventually_ok};
pub use mysqld::Mysqld;
pub use places::root;
