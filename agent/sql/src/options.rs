//! The session settings that affect how SQL is tokenized. Plain data; never queries a server.

/// The classes of client character sets that are tokenized in the same way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum ClientCharset {
    /// UTF-8, ascii and binary: ASCII bytes always mean ASCII characters, and no other byte is whitespace.
    #[default]
    AsciiSafe,
    /// Like `AsciiSafe`, but bytes that are valid UTF-8 mean other characters: euckr, gb2312, cp1251, ...
    National,
    // In these character sets, a byte below 0x80 may be the second half of a character.
    Gbk,
    Gb18030,
    Big5,
    /// sjis and cp932.
    Sjis,
    /// Single-byte character sets in which 0xA0 is whitespace.
    Latin,
    /// Single-byte character sets in which 0xFF is whitespace.
    Dos,
    /// Character sets with unknown tokenization: swe7, which has letters in place of ASCII brackets, and any new ones.
    Other,
}

impl ClientCharset {
    /// Finds the class by the name that `character_set_client` carries.
    pub fn from_name(name: &[u8]) -> Self {
        const NATIONAL: &str =
            "euckr ujis eucjpms gb2312 koi8r koi8u tis620 macce cp1251 cp1256 cp1257";
        const BY_NAMES: [(ClientCharset, &str); 8] = [
            (
                ClientCharset::AsciiSafe,
                "utf8mb4 utf8mb3 utf8 ascii binary",
            ),
            (ClientCharset::National, NATIONAL),
            (ClientCharset::Gbk, "gbk"),
            (ClientCharset::Gb18030, "gb18030"),
            (ClientCharset::Big5, "big5"),
            (ClientCharset::Sjis, "sjis cp932"),
            (
                ClientCharset::Latin,
                "latin1 latin2 latin5 latin7 cp1250 greek hebrew armscii8 geostd8 dec8 hp8 macroman",
            ),
            (ClientCharset::Dos, "cp850 cp852 cp866 keybcs2"),
        ];
        let is_named = |known: &str| name.eq_ignore_ascii_case(known.as_bytes());
        BY_NAMES
            .iter()
            .find(|(_, names)| names.split_ascii_whitespace().any(is_named))
            .map_or(ClientCharset::Other, |(charset, _)| *charset)
    }

    pub fn is_ascii_safe(self) -> bool {
        matches!(self, ClientCharset::AsciiSafe | ClientCharset::National)
    }

    /// Whether a non-ASCII byte is whitespace in this character set.
    #[inline]
    pub(crate) fn is_blank(self, byte: u8) -> bool {
        match self {
            ClientCharset::Latin => byte == 0xA0,
            ClientCharset::Dos => byte == 0xFF,
            _ => false,
        }
    }

    /// Whether a non-ASCII byte continues the name of a user variable. MySQL reads these names byte by byte.
    pub(crate) fn continues_variable(self, byte: u8) -> bool {
        match self {
            ClientCharset::Gbk => byte > 0xA0,
            ClientCharset::Sjis => false,
            _ => !self.is_blank(byte),
        }
    }

    /// The length in bytes of the first character of `bytes`; 1 if it is not a multi-byte character.
    #[inline]
    pub(crate) fn character_length(self, bytes: &[u8]) -> usize {
        let (lead, trail) = match (self, bytes) {
            (_, [] | [_]) => return 1,
            (_, [lead, trail, ..]) => (*lead, *trail),
        };
        let is_pair = match self {
            ClientCharset::AsciiSafe
            | ClientCharset::National
            | ClientCharset::Latin
            | ClientCharset::Dos
            | ClientCharset::Other => false,
            ClientCharset::Gbk => {
                matches!(lead, 0x81..=0xFE) && matches!(trail, 0x40..=0x7E | 0x80..=0xFE)
            }
            ClientCharset::Gb18030 => {
                if matches!(
                    bytes,
                    [0x81..=0xFE, 0x30..=0x39, 0x81..=0xFE, 0x30..=0x39, ..]
                ) {
                    return 4;
                }
                matches!(lead, 0x81..=0xFE) && matches!(trail, 0x40..=0x7E | 0x80..=0xFE)
            }
            ClientCharset::Big5 => {
                matches!(lead, 0xA1..=0xF9) && matches!(trail, 0x40..=0x7E | 0xA1..=0xFE)
            }
            ClientCharset::Sjis => {
                matches!(lead, 0x81..=0x9F | 0xE0..=0xFC)
                    && matches!(trail, 0x40..=0x7E | 0x80..=0xFC)
            }
        };
        if is_pair { 2 } else { 1 }
    }
}

/// The session settings for tokenizing SQL. Part of every cache key, because they change what the same bytes mean.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LexOptions {
    pub charset: ClientCharset,
    /// sql_mode ANSI_QUOTES: `"x"` is a name, not a string.
    pub ansi_quotes: bool,
    /// sql_mode NO_BACKSLASH_ESCAPES: a backslash in a string is a backslash.
    pub no_backslash_escapes: bool,
    /// The server's version as a number (8.4.3 is 80403). `/*!80500 ... */` is code from that version on, else a
    /// comment. `None`: any servers from [`LexOptions::SERVER_VERSION_MIN`] on; SQL whose meaning then depends on the
    /// version gets [`crate::Traits::OPEN_VERSION_COMMENT`].
    pub server_version: Option<u32>,
}

impl LexOptions {
    /// The oldest supported MySQL version.
    pub const SERVER_VERSION_MIN: u32 = 80_026;
    /// A version that no server has, so that a version comment with it is always a comment.
    pub const SERVER_VERSION_NEVER: u32 = 999_999;

    /// The options for the same SQL after [`crate::ddl::decode`] has converted it to UTF-8.
    #[must_use]
    pub fn for_utf8(mut self) -> Self {
        self.charset = ClientCharset::AsciiSafe;
        self
    }

    /// Applies the flags of a `sql_mode` value that affect lexing. The value is as the session tracker reports it.
    #[must_use]
    pub fn with_sql_mode(mut self, sql_mode: &[u8]) -> Self {
        let has = |wanted: &[u8]| {
            sql_mode
                .split(|byte| *byte == b',')
                .any(|mode| mode.trim_ascii().eq_ignore_ascii_case(wanted))
        };
        self.ansi_quotes = has(b"ANSI_QUOTES") || has(b"ANSI");
        self.no_backslash_escapes = has(b"NO_BACKSLASH_ESCAPES");
        self
    }
}

impl Default for LexOptions {
    fn default() -> Self {
        LexOptions {
            charset: ClientCharset::AsciiSafe,
            ansi_quotes: false,
            no_backslash_escapes: false,
            server_version: None,
        }
    }
}
