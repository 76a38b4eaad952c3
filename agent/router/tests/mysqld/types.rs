//! Parameter types of prepared statements: what servers receive, and how much the router stores.

use vt_wire::command::CommandByte;
use vt_wire::reader::put_lenenc_bytes;
use vt_wire::scanner::{Answer, Summary};

use crate::raw::{NEW, NEWEST, RawClient};
use crate::server::{Mysqld, TestRouter};

const LONGLONG: u8 = 8;
const DOUBLE: u8 = 5;
const VAR_STRING: u8 = 0xFD;

fn prepare(client: &mut RawClient, sql: &[u8]) -> [u8; 4] {
    let (_, wire) = client.command(CommandByte::STMT_PREPARE, sql, Answer::Prepare);
    wire[5..9].try_into().unwrap()
}

/// Executes a statement with one parameter. If `kind` is `None`, the type from an earlier execution applies.
fn execute(
    client: &mut RawClient,
    id: [u8; 4],
    kind: Option<u8>,
    value: &[u8],
) -> (Summary, Vec<u8>) {
    let types = kind.map_or(vec![0], |kind| vec![1, kind, 0]);
    let arguments = [&id[..], &[0, 1, 0, 0, 0], &[0], &types, value].concat();
    client.command(CommandByte::STMT_EXECUTE, &arguments, Answer::Results)
}

/// Two sessions share one server statement. If the server refused an execution, its types must be sent again.
#[tokio::test(flavor = "multi_thread")]
async fn parameter_types_are_sent_again_after_a_refused_execution() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |config| config.pool.connections = 1);
    let port = router.handle.local_address().port();
    let login = || RawClient::login(port, NEW, "caching_sha2_password");
    let (mut one, mut other) = (login(), login());
    let sql = b"SELECT CONCAT(?, '')";
    let (first, second) = (prepare(&mut one, sql), prepare(&mut other, sql));
    let number = 5_i64.to_le_bytes();
    assert_eq!(
        execute(&mut one, first, Some(LONGLONG), &number).0.error,
        None
    );
    // Half of the DOUBLE's bytes are missing.
    let refused = execute(&mut other, second, Some(DOUBLE), &[0; 4]);
    assert!(refused.0.error.is_some());
    let (_, wire) = execute(&mut other, second, None, &1.5_f64.to_le_bytes());
    assert!(wire.windows(4).any(|part| part == b"\x031.5"), "{wire:?}");
}

/// Executes a statement without parameters, with an attribute whose name has `length` bytes.
fn execute_named(client: &mut RawClient, id: [u8; 4], length: usize) -> Option<u16> {
    let mut arguments = [&id[..], &[8, 1, 0, 0, 0], &[1, 0, 1], &[VAR_STRING, 0]].concat();
    put_lenenc_bytes(&mut arguments, &vec![b'n'; length]);
    put_lenenc_bytes(&mut arguments, b"value");
    let (summary, _) = client.command(CommandByte::STMT_EXECUTE, &arguments, Answer::Results);
    summary.error
}

/// The router stores attribute names with the parameter types, for each statement.
#[tokio::test(flavor = "multi_thread")]
async fn attribute_names_count_against_the_memory_limit() {
    const MEMORY_MAX: usize = 1 << 20;
    const MEMORY_EXHAUSTED: u16 = 9013;
    const LENGTH: usize = 30 << 10;
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |config| config.memory_max = MEMORY_MAX);
    let port = router.handle.local_address().port();
    let mut client = RawClient::login(port, NEWEST, "caching_sha2_password");
    let room = MEMORY_MAX / LENGTH;
    let ids: Vec<_> = (0..2 * room)
        .map(|_| prepare(&mut client, b"DO 1"))
        .collect();
    let refused = ids
        .iter()
        .position(|id| execute_named(&mut client, *id, LENGTH).is_some());
    let kept = refused.expect("all were kept");
    assert!((room / 2..room + 4).contains(&kept), "{kept}");
    let again = execute_named(&mut client, ids[kept], LENGTH);
    assert_eq!(again, Some(MEMORY_EXHAUSTED));
    // Closing one statement makes room for another, and short names need no room.
    client.write_packet(0, &[&[CommandByte::STMT_CLOSE.0], &ids[0][..]].concat());
    assert_eq!(execute_named(&mut client, ids[kept], LENGTH), None);
    assert_eq!(execute_named(&mut client, ids[kept], 1), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn attribute_names_have_a_length_limit() {
    const NOT_SUPPORTED_YET: u16 = 1235;
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    let port = router.handle.local_address().port();
    let mut client = RawClient::login(port, NEWEST, "caching_sha2_password");
    let id = prepare(&mut client, b"DO 1");
    assert_eq!(execute_named(&mut client, id, 900 << 10), None);
    assert_eq!(
        execute_named(&mut client, id, 1 << 20),
        Some(NOT_SUPPORTED_YET)
    );
    assert_eq!(execute_named(&mut client, id, 1), None);
}
