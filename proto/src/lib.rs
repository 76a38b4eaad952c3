//! The types that all programs share: names, epochs, GTID sets, key ranges, records and messages.
//!
//! How the programs communicate:
//! - an agent sends [`report::Report`]s to the coordinator and receives [`desired::Desired`] states;
//! - routers receive [`routing::RoutingSnapshot`]s;
//! - coordinators replicate commands that change [`topology`] records (see the crate `vt-coordinator-core`);
//! - `vtctl` calls the admin API in [`wire`].
//!
//! Nothing here does I/O, reads a clock or generates random numbers.

pub mod atomic_commit;
pub mod audit;
pub mod backup;
pub mod backups;
pub mod certificate;
pub mod cluster;
#[cfg(feature = "rpc")]
pub mod codec;
pub mod commit_marks;
pub mod convert;
pub mod definition_version;
pub mod desired;
pub mod epoch;
pub mod follow;
pub mod gtid;
pub mod ids;
pub mod inspection;
pub mod key_history;
pub mod keyrange;
pub mod layouts;
pub mod log_tail;
pub mod moves;
pub mod prepared;
pub mod query_rule;
pub mod report;
pub mod requests;
pub mod revocation;
pub mod routing;
pub mod row_moves;
pub mod task;
pub mod text;
pub mod topology;
pub mod user;
pub mod workflow;

/// The protobuf messages, generated from `proto/*.proto`. A message has a separate domain type in this crate only if
/// its fields need parsing or validation.
#[allow(
    clippy::too_many_lines,
    clippy::large_enum_variant,
    reason = "generated code; what is generated depends on the features"
)]
pub mod wire {
    include!(concat!(env!("OUT_DIR"), "/vitrail.v1.rs"));
    /// The descriptors of all messages and services, for gRPC reflection.
    pub const FILE_DESCRIPTOR_SET: &[u8] =
        include_bytes!(concat!(env!("OUT_DIR"), "/vitrail.v1.bin"));

    /// Serializes an empty string as `null`. `build.rs` attaches this to some fields of the generated messages.
    fn null_if_empty<S: serde::Serializer>(text: &str, serializer: S) -> Result<S::Ok, S::Error> {
        serde::Serialize::serialize(&(!text.is_empty()).then_some(text), serializer)
    }
}

fn hex(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(bytes)
}

fn unhex(digits: &str) -> Option<Vec<u8>> {
    data_encoding::HEXLOWER_PERMISSIVE
        .decode(digits.as_bytes())
        .ok()
}

/// The value of the flags that only release 0.4.0 still reads. It takes a peer without one for an older release: its
/// routers would then run every user's statements with all rights. Reserve the flags' numbers in the release after 0.5.0.
pub const FOR_PREVIOUS_RELEASE: bool = true;

/// The gRPC metadata key in which a follower gives the leader's address.
pub const LEADER_KEY: &str = "vitrail-leader";
/// The gRPC metadata key that is `true` if the request may be retried with the same request id.
pub const RETRYABLE_KEY: &str = "vitrail-retryable";
/// The gRPC metadata key with which a coordinator that has no topology yet asks a router for the routing that it has kept.
pub const WANTS_ROUTING_KEY: &str = "vitrail-wants-routing";
/// The gRPC metadata key in which an overloaded leader says how many milliseconds to wait before the next attempt.
pub const RETRY_AFTER_KEY: &str = "vitrail-retry-after-ms";
