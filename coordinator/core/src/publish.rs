//! What the leader sends out: desired states to agents, routing to routers, and record changes to
//! watchers. These modules compute the messages; the caller sends them.

pub mod deliveries;
pub mod desired;
pub(crate) mod lost_ids;
pub mod routing;
pub mod window;
