//! Real clusters of mysqld, agents, coordinators and routers, and the workload that detects lost writes.

pub mod data;
pub mod local;
pub mod shared;
pub mod view;

pub use vtctl::{local::login, writer};
