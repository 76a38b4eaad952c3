//! Real clusters: real mysqld, agents, coordinators and routers, and the workload that shows what they lose.

pub mod data;
pub mod local;
pub mod plain;
pub mod view;

pub use vtctl::{local::login, writer};
