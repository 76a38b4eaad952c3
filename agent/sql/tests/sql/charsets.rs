//! Tests SQL whose meaning depends on the client's character set: multi-byte characters whose second byte is `\`,
//! `` ` `` or `'`.

use vt_sql::{ClientCharset, LexOptions, Lexer, TokenKind, classify};

/// How many statements a text holds when it is read in a character set.
fn count(sql: &[u8], charset: &str) -> usize {
    let options = LexOptions {
        charset: ClientCharset::from_name(charset.as_bytes()),
        ..LexOptions::default()
    };
    vt_sql::statements(sql, &options).count()
}

#[test]
fn the_second_byte_of_a_character_is_not_read_as_a_quote_or_backslash() {
    // The SQL, its character set, its number of statements, and that number when it is read as latin1.
    let cases: [(&[u8], &str, usize, usize); 7] = [
        (b"SELECT '\x81\x5C'; SELECT 2", "gbk", 2, 1),
        (b"SELECT '\x83\x5C'; SELECT 2", "sjis", 2, 1),
        (b"SELECT '\xA4\x5C'; SELECT 2", "big5", 2, 1),
        (b"SELECT `\x81\x60`; SELECT 2", "gb18030", 2, 1),
        (b"SELECT '\x81\x30\x81\x30'; SELECT 2", "gb18030", 2, 2),
        // A lone lead byte before a quote does not swallow it.
        (b"SELECT '\x81'; SELECT 2", "gbk", 2, 2),
        // A backslash escapes only one byte, so the character's second byte is a backslash again.
        (b"SELECT '\\\x81\x5C'; SELECT 2", "gbk", 1, 1),
    ];
    for (sql, charset, as_it_is, as_latin1) in cases {
        assert_eq!(count(sql, charset), as_it_is, "{charset}");
        assert_eq!(count(sql, "latin1"), as_latin1, "{charset} read as latin1");
    }
}

/// Each case says whether MySQL finds the table `stock.t` in the SQL.
#[test]
fn names_end_at_the_same_byte_as_in_mysql() {
    let cases: [(&[u8], &str, bool); 12] = [
        // Bytes that are whitespace in one character set, and letters in others.
        (b"SELECT\xA0c FROM\xA0stock.t", "latin1", true),
        (b"SELECT @a\xA0, c FROM\xA0stock.t", "greek", true),
        (b"SELECT 1\xA0, c FROM stock.\xA0t", "latin1", true),
        (b"SELECT\xFFc FROM\xFFstock.t", "cp866", true),
        (b"SELECT c FROM stock\xFF.t", "cp1251", false),
        (b"SELECT 1 --\xA0' \n, c FROM stock.t -- '", "latin1", true),
        // The second byte of a character is not a quote, except where MySQL reads byte by byte.
        (b"SELECT 1 a\x81` , c FROM stock.t -- `", "gbk", true),
        (b"SELECT 1\x81` , c FROM stock.t -- `", "gbk", false),
        (b"SELECT @a\x81` , c FROM stock.t -- `", "gbk", true),
        (b"SELECT @a\xB0` , c FROM stock.t -- `", "gbk", false),
        (b"SELECT @a\xB0` , c FROM stock.t -- `", "big5", false),
        (b"SELECT @a\xE0` , c FROM stock.t -- `", "cp932", true),
    ];
    for (sql, charset, is_found) in cases {
        let options = LexOptions {
            charset: ClientCharset::from_name(charset.as_bytes()),
            ..LexOptions::default()
        };
        let statement = classify(sql, &options);
        let names = statement.schemas.iter().map(|span| span.name_of(sql));
        let found: Vec<_> = names.collect();
        let text = String::from_utf8_lossy(sql);
        assert_eq!(found == [&b"stock"[..]], is_found, "{charset}: {text}");
    }
}

#[test]
fn hex_and_bit_literals_end_at_whitespace_of_the_connections_character_set() {
    for (sql, charset, kind) in [
        (b"0x1\xFF", "cp866", TokenKind::Hex),
        (b"0b1\xA0", "latin1", TokenKind::Bit),
        (b"0x1\xFF", "cp1251", TokenKind::Word),
    ] {
        let options = LexOptions {
            charset: ClientCharset::from_name(charset.as_bytes()),
            ..LexOptions::default()
        };
        let first = Lexer::new(sql, &options).next().unwrap();
        assert_eq!(first.kind, kind, "{charset}");
    }
}

#[test]
fn sql_mode_flags_match_only_as_whole_words() {
    let options = |mode: &str| LexOptions::default().with_sql_mode(mode.as_bytes());
    assert!(options("STRICT_TRANS_TABLES,ansi_quotes").ansi_quotes);
    assert!(options("REAL_AS_FLOAT,ANSI").ansi_quotes);
    assert!(!options("ANSI_QUOTES_NOT").ansi_quotes);
    assert!(options("NO_BACKSLASH_ESCAPES").no_backslash_escapes);
    assert!(
        !options("NO_BACKSLASH_ESCAPES")
            .with_sql_mode(b"")
            .no_backslash_escapes
    );
}

#[test]
fn names_keep_bytes_that_are_not_valid_utf8() {
    let sql = b"SELECT * FROM `\xFF\xFE`.t";
    let statement = classify(sql, &LexOptions::default());
    assert_eq!(statement.schemas[0].name_of(sql).as_ref(), b"\xFF\xFE");
}
