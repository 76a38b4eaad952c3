//! Seed inputs that resemble real traffic. They are built with the crates' own encoders, and begin with the bytes from
//! which their fuzz check reads its options.

use vt_wire::auth::Nonce;
use vt_wire::command::{CommandByte, encode, encode_query};
use vt_wire::compression::{Algorithm, Compression};
use vt_wire::handshake::{Greeting, HandshakeResponse, encode_auth_more_data, encode_auth_switch};
use vt_wire::packet::put_packet;
use vt_wire::prepared::PrepareOk;
use vt_wire::response::{EOF_BYTE, EofPacket, ErrPacket, OK_BYTE, OkPacket};
use vt_wire::result_set::{Column, TextResult};
use vt_wire::{Capabilities, ServerStatus};

/// The capabilities that an old and a new client negotiate with a server.
const OLD: Capabilities = Capabilities::PROTOCOL_41.with(Capabilities::SECURE_CONNECTION);
const NEW: Capabilities = Capabilities(u32::MAX)
    .without(Capabilities::COMPRESS)
    .without(Capabilities::SSL);

const NONCE: Nonce = *b"0123456789abcdefghij";

/// SQL fragments. Inputs assembled from them reach interesting code more often than random bytes.
pub const SQL: &[&[u8]] = &[
    b"SELECT ",
    b"INSERT INTO ",
    b"UPDATE ",
    b"FROM ",
    b" WHERE ",
    b"SET ",
    b"BEGIN",
    b"END",
    b"CASE ",
    b"IF ",
    b"CREATE PROCEDURE p() ",
    b"SHOW ",
    b"TABLES ",
    b"XA ",
    b"USE ",
    b"KILL ",
    b"a",
    b".",
    b"b",
    b"`",
    b"'",
    b"\"",
    b"\\",
    b"/*",
    b"*/",
    b"/*!80000 ",
    b"/*!90100 ",
    b"/*!",
    b"/*+",
    b"--",
    b"-- ",
    b"#",
    b"\n",
    b" ",
    b"@",
    b"@@",
    b":=",
    b"=",
    b"?",
    b";",
    b",",
    b"(",
    b")",
    b"1",
    b"0x",
    b"e5",
    b".5",
    b"x'",
    b"b'",
    b"N'",
    b"\x81",
    b"\xE0\x5C",
    b"\xFF",
    b"\0",
    b"*",
    b"{",
    b"LAST_INSERT_ID(",
    b"GET_LOCK(",
    b"FOR UPDATE",
    b"INTO ",
    b"NAMES ",
    b"GLOBAL ",
    b"SESSION ",
    b"TRANSACTION ",
    b"DATABASE ",
    b"SAVEPOINT ",
    b"ROLLBACK ",
    b"TO ",
    b"PREPARE ",
    b"EXECUTE ",
    b"VEXPLAIN ",
    b"EXPLAIN ",
    b"WITH ",
    b"FLUSH ",
    b"LOCK ",
    b"COUNT(*) WARNINGS",
    b"NOT EXISTS ",
    b"a.b",
    b"VITRAIL QUERIES",
    b"DROP ",
    b"ALTER ",
    b"CALL ",
    b"VALUES ",
    b"(1, 2), ",
    b"'x', ",
    b"REPEAT",
];

/// Builds a seed input: the bytes that select the fuzz check's options, followed by the data.
fn behind(choices: &[&[u8]], matter: &[u8]) -> Vec<u8> {
    [&choices.concat()[..], matter].concat()
}

fn payload(put: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut payload = Vec::new();
    put(&mut payload);
    payload
}

fn packets(payloads: &[Vec<u8>]) -> Vec<u8> {
    let (mut wire, mut sequence) = (Vec::new(), 1);
    for payload in payloads {
        sequence = put_packet(&mut wire, sequence, payload);
    }
    wire
}

fn ok(status: ServerStatus, first: u8, capabilities: Capabilities) -> Vec<u8> {
    let ok = OkPacket {
        affected_rows: 3,
        last_insert_id: 300,
        status,
        warnings: 1,
        info: b"Rows matched: 3",
        session_state: SESSION_STATE,
    };
    payload(|out| ok.put(out, first, capabilities))
}

/// Session tracker items: variable, schema, state change, GTIDs, transaction characteristics and state, and unknown.
const SESSION_STATE: &[u8] =
    b"\0\x0f\x0aautocommit\x03OFF\x01\x05\x04shop\x02\x02\x011\x03\x05\0\x03a:7\
    \x04\x01\0\x05\x09\x08T_______\x09\x02ab";

fn error() -> Vec<u8> {
    let error = ErrPacket {
        code: 1062,
        sql_state: *b"23000",
        message: b"Duplicate entry",
    };
    payload(|out| error.put(out))
}

fn eof(status: ServerStatus) -> Vec<u8> {
    let eof = EofPacket {
        warnings: 0,
        status,
    };
    payload(|out| eof.put(out))
}

fn result(status: ServerStatus, capabilities: Capabilities) -> Vec<u8> {
    let result = TextResult {
        columns: vec![Column::text(b"name"), Column::number(b"n")],
        rows: vec![
            vec![Some(b"x".to_vec()), None],
            vec![None, Some(b"17".to_vec())],
        ],
    };
    payload(|out| {
        result.put(out, 1, status, capabilities);
    })
}

fn prepare_ok(has_definitions: bool) -> Vec<u8> {
    let prepared = PrepareOk {
        statement_id: 1,
        columns: 1,
        parameters: 2,
        warnings: 0,
        has_definitions,
    };
    payload(|out| prepared.put(out))
}

#[must_use]
pub fn answers() -> Vec<Vec<u8>> {
    let definitions = |ends: usize| {
        let column = || payload(|out| Column::text(b"c").put(out));
        let mut all = vec![prepare_ok(true), column(), column()];
        all.extend(std::iter::repeat_n(eof(ServerStatus::AUTOCOMMIT), ends));
        all.push(column());
        all.extend(std::iter::repeat_n(eof(ServerStatus::AUTOCOMMIT), ends));
        packets(&all)
    };
    let more = ServerStatus::MORE_RESULTS;
    let mut seeds = Vec::new();
    for (capabilities, ends) in [(OLD, 1), (NEW, 0)] {
        let last = ok(ServerStatus::AUTOCOMMIT, OK_BYTE, capabilities);
        let matters = [
            (0, packets(std::slice::from_ref(&last))),
            (0, result(ServerStatus::AUTOCOMMIT, capabilities)),
            (
                0,
                [
                    result(more, capabilities),
                    packets(&[ok(more, OK_BYTE, capabilities), last.clone()]),
                ]
                .concat(),
            ),
            (
                0,
                [result(more, capabilities), packets(&[error()])].concat(),
            ),
            (0, packets(&[b"\xfbfile.csv".to_vec(), last.clone()])),
            (1, packets(std::slice::from_ref(&last))),
            (1, packets(&[eof(ServerStatus::AUTOCOMMIT)])),
            (2, definitions(ends)),
            (2, packets(&[prepare_ok(false)])),
            (
                0,
                packets(&[
                    b"\x01\x00".to_vec(),
                    b"\x01a".to_vec(),
                    ok(more, EOF_BYTE, capabilities),
                    last,
                ]),
            ),
            (
                3,
                packets(&[
                    b"\x01a".to_vec(),
                    b"\xfb".to_vec(),
                    ok(more, EOF_BYTE, capabilities),
                ]),
            ),
            (3, packets(&[b"\x01a".to_vec(), eof(more)])),
            (4, packets(&[b"Uptime: 7".to_vec()])),
        ];
        let flags = capabilities.0.to_le_bytes();
        seeds.extend(
            matters.map(|(kind, wire)| behind(&[&[kind], &flags, b"\x04\x02\x07\x00"], &wire)),
        );
    }
    seeds
}

#[must_use]
pub fn commands() -> Vec<Vec<u8>> {
    let mut payloads: Vec<_> = [
        (CommandByte::QUIT, &b""[..]),
        (CommandByte::INIT_DB, b"shop@replica"),
        (CommandByte::PROCESS_KILL, b"\x05\x01\0\0"),
        (
            CommandByte::CHANGE_USER,
            b"app\0\x02xydb\0\xff\0mysql_native_password\0",
        ),
        (CommandByte::SET_OPTION, b"\x01\0"),
        (CommandByte::STMT_PREPARE, b"SELECT ?"),
        (
            CommandByte::STMT_EXECUTE,
            b"\x05\0\0\0\x01\x01\0\0\0\0\x01\x08\0\x07\0\0\0\0\0\0\0",
        ),
        (CommandByte::STMT_SEND_LONG_DATA, b"\x05\0\0\0\x02\0data"),
        (CommandByte::STMT_CLOSE, b"\x05\0\0\0"),
        (CommandByte::STMT_FETCH, b"\x05\0\0\0\x0a\0\0\0"),
        (CommandByte::BINLOG_DUMP, b""),
        (CommandByte::QUERY, ATTRIBUTES),
    ]
    .map(|(command, arguments)| encode(command, arguments))
    .into();
    payloads.extend([OLD, NEW].map(|capabilities| encode_query(b"SELECT 1", capabilities)));
    let choices = [&NEW.0.to_le_bytes()[..], b"\xff\xff\x09\0\0\0"];
    let framed = payloads
        .iter()
        .map(|command| packets(std::slice::from_ref(command)));
    let bare = payloads.iter().cloned();
    bare.chain(framed)
        .map(|matter| behind(&choices, &matter))
        .collect()
}

/// Four query attributes (a string, a NULL, an eight-byte number and a date), followed by the statement's text.
const ATTRIBUTES: &[u8] = b"\x04\x01\x02\x01\xfd\0\x05trace\x06\0\x01n\x08\0\0\x0c\0\x01d\x03abc\
    \x07\0\0\0\0\0\0\0\x04\xea\x07\x0b\x1bSELECT 2";

#[must_use]
pub fn logins() -> Vec<Vec<u8>> {
    let greeting = Greeting {
        server_version: b"8.4.3".to_vec(),
        connection_id: 7,
        nonce: NONCE,
        capabilities: NEW,
        collation: 255,
        status: ServerStatus::AUTOCOMMIT,
        auth_plugin: b"caching_sha2_password".to_vec(),
    };
    let response = |capabilities| HandshakeResponse {
        capabilities,
        max_packet_size: 1 << 24,
        collation: 45,
        user: b"app".to_vec(),
        auth_response: vec![7; 20],
        database: b"shop".to_vec(),
        auth_plugin: b"mysql_native_password".to_vec(),
        attributes: vec![(b"_os".to_vec(), b"Linux".to_vec())],
        zstd_level: 3,
    };
    let matters = [
        greeting.encode(),
        response(OLD).encode(),
        response(NEW).encode(),
        response(NEW.without(Capabilities::PLUGIN_AUTH_LENENC_CLIENT_DATA)).encode(),
        response(Capabilities::PROTOCOL_41 | Capabilities::CONNECT_WITH_DB).encode(),
        response(NEW | Capabilities::SSL).encode_ssl_request(),
        encode_auth_switch(b"mysql_native_password", &NONCE),
        encode_auth_more_data(&[3]),
        ok(ServerStatus::AUTOCOMMIT, OK_BYTE, NEW),
        error(),
        b"app\0\x02xydb\0\xff\0mysql_native_password\0".to_vec(),
    ];
    matters.map(|matter| behind(&[&[0xFF; 4]], &matter)).into()
}

#[must_use]
pub fn compression() -> Vec<Vec<u8>> {
    let plain = [result(ServerStatus::AUTOCOMMIT, NEW), vec![b'x'; 80]].concat();
    let mut seeds = Vec::new();
    for (choice, algorithm) in [(0, Algorithm::Zlib), (1, Algorithm::Zstd { level: 3 })] {
        let mut wire = Vec::new();
        Compression::new(algorithm).encode(&plain, &mut wire);
        for times in 0..3 {
            let choices = [
                &[choice, 0, 7][..],
                b"\x09\0\x10",
                &[times],
                b"\x05\x90\xff",
            ];
            seeds.push(behind(&choices, &plain));
            seeds.push(behind(&choices, &wire));
        }
    }
    seeds
}

#[must_use]
pub fn sessions() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for capabilities in [OLD, NEW] {
        let matters = [
            ok(ServerStatus::AUTOCOMMIT, OK_BYTE, capabilities),
            ok(ServerStatus::AUTOCOMMIT, EOF_BYTE, capabilities),
            eof(ServerStatus::MORE_RESULTS),
            error(),
            b"\xff\x10\x04Too many connections".to_vec(),
            SESSION_STATE.to_vec(),
        ];
        let flags = capabilities.0.to_le_bytes();
        seeds.extend(matters.map(|matter| behind(&[&flags, &[0b10_1010]], &matter)));
    }
    seeds
}

#[must_use]
pub fn prepared() -> Vec<Vec<u8>> {
    let matters: [(u8, u8, Capabilities, &[u8]); 5] = [
        (0, 0, NEW, &prepare_ok(true)),
        (2, 0, OLD, b"\x01\x01\x03\0\xfd\0values"),
        (2, 0, NEW, b"\x02\x01\x01\x03\0\0\xfd\0\x01nvalues"),
        (1, 8, NEW, b"\x02\x01\x01\x03\0\0\xfd\0\x05tracevalues"),
        (1, 8, NEW, b"\x02\x01\0values"),
    ];
    let seeds = matters.map(|(count, flags, capabilities, matter)| {
        behind(
            &[
                &[count, flags],
                &capabilities.0.to_le_bytes(),
                &[9, 0, 0, 0],
            ],
            matter,
        )
    });
    seeds.into()
}

#[must_use]
pub fn uploads() -> Vec<Vec<u8>> {
    let files = [
        packets(&[b"1,2\n".to_vec(), vec![b'x'; 300], Vec::new()]),
        packets(&[Vec::new(), b"\x0e".to_vec()]),
        packets(&[b"no end".to_vec()]),
    ];
    files
        .map(|file| behind(&[b"\x02\x02\x09\x00"], &file))
        .into()
}

#[must_use]
pub fn large() -> Vec<Vec<u8>> {
    // First seed: a column, its definition, a 16 MiB row and its end, an empty packet, a short EOF. Second: an upload.
    let matters: [&[u8]; 2] = [
        b"\x06\x01\x1a\x03\x00\xfe\x1a\x05\x02\x00\x16\xfe",
        b"\x01\x31\x00\x32\x02\x00\x02\x00",
    ];
    let seeds = matters.iter().flat_map(|matter| {
        let flags = [OLD, NEW].map(|capabilities| capabilities.0.to_le_bytes());
        flags.map(|flags| behind(&[&[0], &flags, b"\x01\x03"], matter))
    });
    seeds.collect()
}

#[must_use]
pub fn results() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for capabilities in [OLD, NEW] {
        let flags = capabilities.0.to_le_bytes();
        seeds.push(behind(
            &[&flags, &[1]],
            &result(ServerStatus::AUTOCOMMIT, capabilities),
        ));
        let recipe = b"\x01\xfd\x04name\x08\x01n\x01\x01\x01x\x00\x01\x00\x01\x0217\x00\x00\xfd\x01c\x01\x01\x00";
        seeds.push(behind(&[&flags, &[1]], recipe));
    }
    seeds
}

#[must_use]
pub fn binlogs() -> Vec<Vec<u8>> {
    let recipe = b"\x01\x05mytag\x01\x02\x03\x07\0\0\0\0\x06behind\x02\x04\x05\x06\x08\0\0\0\0\x00\x04\x00\x03abc";
    let mut event = vec![1, 2, 3, 4, 33, 5, 6, 7, 8, 44, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1];
    event.extend_from_slice(&[7; 16]);
    event.extend_from_slice(&9u64.to_le_bytes());
    [0, 1]
        .into_iter()
        .flat_map(|checksums| {
            [recipe.to_vec(), event.clone()].map(|matter| behind(&[&[checksums, 40, 0]], &matter))
        })
        .collect()
}

const TEXTS: &[&[u8]] = &[
    b"SELECT c FROM `shop`.sbtest1 WHERE id = 7",
    b"SELECT a FROM t WHERE b IN (1, 2, 3) AND c='it''s' -- why\n AND d = x'FF'",
    b"INSERT INTO shop.t (a, b) VALUES (1, 'x'), (2, 'y'), (0xFF, b'01')",
    b"BEGIN; UPDATE a.b SET c = c + 1.5e3 WHERE d = ?; COMMIT AND CHAIN",
    b"SET @x := 1, SESSION sql_mode = 'ANSI', @@global.a = (1, 2); SET NAMES 'utf8mb4'",
    b"CREATE PROCEDURE p() BEGIN IF a THEN SELECT 1; END IF; REPEAT SET x = 1; UNTIL 1 END REPEAT; END; SELECT 2",
    b"/*!80000 SELECT */ /*+ HINT(a) */ /*!90100 b */ `c``d`, \"e\", @`f`, @@session.g",
    b"WITH a AS (SELECT 1) SELECT LAST_INSERT_ID(), GET_LOCK('a', 1) FROM a.b JOIN c.d USING (e) FOR UPDATE",
    b"USE shop@replica; SHOW FULL PROCESSLIST; KILL QUERY 7; VEXPLAIN SELECT 1; FLUSH TABLES WITH READ LOCK",
    b"FLUSH; TABLES a; WITH b; UPDATE c; SET GLOBAL; SET @d = 1; (; SELECT 1; ALTER DATABASE; DO 1",
    b"SELECT 1 /*route='%2F',traceparent='00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01'*/;",
    b"/*! SELECT 1; SELECT 2 */*b*/ 3, '*/'; SELECT 4",
    b"CREATE DATABASE IF NOT EXISTS a; DROP DATABASE b; PREPARE s FROM 'SELECT 1'; EXECUTE s; SAVEPOINT c",
];

#[must_use]
pub fn texts() -> Vec<Vec<u8>> {
    TEXTS
        .iter()
        .map(|text| behind(&[&[0, 0, 0, 5]], text))
        .collect()
}

#[must_use]
pub fn keys() -> Vec<Vec<u8>> {
    TEXTS
        .iter()
        .map(|text| behind(&[&[0, 0, 0, 5, 1]], text))
        .collect()
}
