//! Repeats a point select from a client that does not allocate, so that all counted allocations are the router's.
//!
//! Each statement has another key than the one before: the router does not lex a text again that it has just seen.

use std::io::{Read, Write};
use std::ops::Range;

use vt_wire::command::{CommandByte, encode, encode_query};
use vt_wire::packet::put_packet;
use vt_wire::scanner::Answer;

use super::raw::{NEW, RawClient};
use super::server::TestRouter;

/// Enough keys to reach each of 16 shards.
const IDS: Range<u64> = 1_000..1_100;

/// Opens a session, and inserts the rows to select.
pub fn session(router: &TestRouter, keyspace: &str) -> RawClient {
    let port = router.handle.local_address().port();
    let mut client = RawClient::login(port, NEW, "caching_sha2_password");
    assert!(client.query(&format!("USE {keyspace}")).0.error.is_none());
    let rows = Vec::from_iter(IDS.map(|id| format!("({id}, 'chair', 3)"))).join(", ");
    let insert = format!("INSERT IGNORE INTO product (id, name, amount) VALUES {rows}");
    assert_eq!(client.query(&insert).0.error, None);
    client
}

fn packet(payload: &[u8]) -> Vec<u8> {
    let mut wire = Vec::new();
    put_packet(&mut wire, 0, payload);
    wire
}

/// The COM_QUERY packets that select the rows.
pub fn text() -> Vec<Vec<u8>> {
    let select = |id| format!("SELECT name FROM product WHERE id = {id}");
    IDS.map(|id| packet(&encode_query(select(id).as_bytes(), NEW)))
        .collect()
}

/// Those that update the rows. They change no value, so all responses are alike.
#[allow(dead_code, reason = "only the benchmark uses it")]
pub fn updates() -> Vec<Vec<u8>> {
    let update = |id| format!("UPDATE product SET amount = 3 WHERE id = {id}");
    IDS.map(|id| packet(&encode_query(update(id).as_bytes(), NEW)))
        .collect()
}

/// Prepares the SELECT as the session's first statement, and returns the packets that execute it.
pub fn prepared(client: &mut RawClient) -> Vec<Vec<u8>> {
    let prepare = b"SELECT name FROM product WHERE id = ?";
    let (summary, _) = client.command(CommandByte::STMT_PREPARE, prepare, Answer::Prepare);
    assert!(summary.error.is_none());
    // Statement id 1, no cursor, one iteration, no NULLs, types follow: a 64-bit integer.
    let head = [1, 0, 0, 0, 0, 1, 0, 0, 0, 0, 1, 8, 0];
    let arguments = |id: u64| [&head[..], &id.to_le_bytes()].concat();
    IDS.map(|id| packet(&encode(CommandByte::STMT_EXECUTE, &arguments(id))))
        .collect()
}

/// Sends the packets in turn, again and again. Every response must have the length of the first.
pub struct Repeater<'a> {
    client: &'a mut RawClient,
    commands: &'a [Vec<u8>],
    answer: Vec<u8>,
}

impl<'a> Repeater<'a> {
    pub fn new(client: &'a mut RawClient, commands: &'a [Vec<u8>]) -> Self {
        client.stream.write_all(&commands[0]).unwrap();
        let (summary, answer) = client.read_answer(Answer::Results);
        let has_found =
            summary.rows == 1 || String::from_utf8_lossy(&answer).contains("Rows matched: 1");
        assert!(summary.error.is_none() && has_found);
        Self {
            client,
            commands,
            answer,
        }
    }

    pub fn ask(&mut self, times: usize) {
        for command in self.commands.iter().cycle().take(times) {
            self.client.stream.write_all(command).unwrap();
            self.client.stream.read_exact(&mut self.answer).unwrap();
        }
    }
}
