//! Checks that the router allocates no memory per forwarded statement once a session is running.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on shall stop")]
#![allow(
    dead_code,
    reason = "the server and the client are those of the router's other tests, which use more of them"
)]

#[path = "mysqld/passed.rs"]
mod passed;
#[path = "mysqld/raw.rs"]
mod raw;
#[path = "mysqld/server.rs"]
mod server;

use std::alloc::System;
use std::num::NonZeroU32;

use prometheus_client::registry::Registry;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};
use vt_router::Tracing;
use vt_router::spans;

use self::passed::Repeater;
use self::raw::RawClient;
use self::server::{Mysqld, TestRouter};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Statements to run before counting, so that buffers reach their final size.
const WARM_UP: usize = 500;
const STATEMENTS: usize = 1_000;
const ROUNDS: usize = 5;
/// The total allocations allowed for timers and the pool's cleanup during the measurement.
const BESIDES_MAX: usize = 40;

/// Allocations of all threads while the same packets are answered again and again.
fn count(client: &mut RawClient, commands: &[Vec<u8>]) -> usize {
    let mut repeater = Repeater::new(client, commands);
    repeater.ask(WARM_UP);
    // A sharded table's columns are reloaded every few seconds, which may add allocations to one measurement.
    let round = |_| {
        let region = Region::new(ALLOCATOR);
        repeater.ask(STATEMENTS);
        region.change().allocations
    };
    (0..ROUNDS).map(round).min().unwrap()
}

#[tokio::test]
async fn forwarded_statements_allocate_no_memory() {
    let server = Mysqld::start().await;
    // Tracing is on, but practically no statement is sampled.
    let collector = server.endpoint();
    let opened = spans::open(&collector, String::new(), &mut Registry::default());
    let (outlet, _delivery) = opened.unwrap();
    let router = TestRouter::start(&server, |config| {
        config.tracing = Some(Tracing {
            outlet,
            one_of: NonZeroU32::new(u32::MAX),
            tells_server: true,
        });
    });
    router.spread(&[&server], 4).await;
    for (keyspace, is_prepared) in [
        ("shop", false),
        ("shop", true),
        ("spread", false),
        ("spread", true),
    ] {
        let mut client = passed::session(&router, keyspace);
        let commands = if is_prepared {
            passed::prepared(&mut client)
        } else {
            passed::text()
        };
        let what = format!("{keyspace}, prepared: {is_prepared}");
        let allocations = count(&mut client, &commands);
        println!("{what}: {allocations} allocations for {STATEMENTS} statements");
        assert!(
            allocations <= BESIDES_MAX,
            "{what}: {allocations} allocations for {STATEMENTS} statements"
        );
    }
}
