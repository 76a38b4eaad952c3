//! Repeats one statement from a client that does not allocate, so that all counted allocations are the router's.

use std::io::{Read, Write};

use vt_wire::command::{CommandByte, encode, encode_query};
use vt_wire::packet::put_packet;
use vt_wire::scanner::Answer;

use super::raw::{NEW, RawClient};
use super::server::TestRouter;

/// Opens a session, and inserts one row with `id` 1 to select.
pub fn session(router: &TestRouter, keyspace: &str) -> RawClient {
    let port = router.handle.local_address().port();
    let mut client = RawClient::login(port, NEW, "caching_sha2_password");
    assert!(client.query(&format!("USE {keyspace}")).0.error.is_none());
    client.query("INSERT INTO product (id, name, amount) VALUES (1, 'chair', 3)");
    client
}

/// The COM_QUERY packet that selects the test row.
pub fn text() -> Vec<u8> {
    let mut wire = Vec::new();
    let select = encode_query(b"SELECT name FROM product WHERE id = 1", NEW);
    put_packet(&mut wire, 0, &select);
    wire
}

/// Prepares the SELECT as the session's first statement, and returns the packet that executes it.
pub fn prepared(client: &mut RawClient) -> Vec<u8> {
    let prepare = b"SELECT name FROM product WHERE id = ?";
    let (summary, _) = client.command(CommandByte::STMT_PREPARE, prepare, Answer::Prepare);
    assert!(summary.error.is_none());
    // Statement id 1, no cursor, one iteration, no NULLs, types follow: a 64-bit integer with the value 1.
    let arguments = [
        &1_u32.to_le_bytes()[..],
        &[0],
        &1_u32.to_le_bytes(),
        &[0, 1, 8, 0],
        &1_u64.to_le_bytes(),
    ]
    .concat();
    let mut wire = Vec::new();
    let execute = encode(CommandByte::STMT_EXECUTE, &arguments);
    put_packet(&mut wire, 0, &execute);
    wire
}

/// Sends the same packet repeatedly. Every response must have the length of the first.
pub struct Repeater<'a> {
    client: &'a mut RawClient,
    command: &'a [u8],
    answer: Vec<u8>,
}

impl<'a> Repeater<'a> {
    pub fn new(client: &'a mut RawClient, command: &'a [u8]) -> Self {
        client.stream.write_all(command).unwrap();
        let (summary, answer) = client.read_answer(Answer::Results);
        assert!(summary.error.is_none());
        Self {
            client,
            command,
            answer,
        }
    }

    pub fn ask(&mut self, times: usize) {
        for _ in 0..times {
            self.client.stream.write_all(self.command).unwrap();
            self.client.stream.read_exact(&mut self.answer).unwrap();
        }
    }
}
