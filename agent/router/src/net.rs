//! Sockets to clients and servers: buffers and their memory budget, compression, TLS. It knows no SQL.

pub mod event_loop;
pub mod memory;
pub mod polled;
pub mod proxy;
pub mod server_tls;
pub mod socket;
pub mod tls;
pub mod turn;
