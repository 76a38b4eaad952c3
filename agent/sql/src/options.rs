//! The session settings that affect how SQL is tokenized. Plain data; never queries a server.

/// The classes of client character sets whose text is read alike.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum ClientCharset {
    /// ASCII bytes stand for themselves, and no other byte for a blank: UTF-8, ascii and binary.
    #[default]
    AsciiSafe,
    /// The same, but bytes that are valid UTF-8 mean other characters: euckr, gb2312, cp1251, ...
    National,
    // In these, a byte below 0x80 may be the second half of a character.
    Gbk,
    Gb18030,
    Big5,
    /// sjis and cp932.
    Sjis,
    /// One byte for a character, and 0xA0 is a blank.
    Latin,
    /// One byte for a character, and 0xFF is a blank.
    Dos,
    /// How a server reads it is not known: swe7, whose letters stand where ASCII has brackets, and whatever is new.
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

    /// Whether a byte that is not ASCII is a blank.
    #[inline]
    pub(crate) fn is_blank(self, byte: u8) -> bool {
        match self {
            ClientCharset::Latin => byte == 0xA0,
            ClientCharset::Dos => byte == 0xFF,
            _ => false,
        }
    }

    /// Whether a byte that is not ASCII goes on with the name of a user variable: servers read these names byte by byte.
    pub(crate) fn continues_variable(self, byte: u8) -> bool {
        match self {
            ClientCharset::Gbk => byte > 0xA0,
            ClientCharset::Sjis => false,
            _ => !self.is_blank(byte),
        }
    }

    /// Length in bytes of the character at the head of `bytes`; 1 where no multi-byte character stands.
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

/// How the text of one session is read. Part of every cache key: the same bytes mean different things under others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LexOptions {
    pub charset: ClientCharset,
    /// sql_mode ANSI_QUOTES: `"x"` is a name, not a string.
    pub ansi_quotes: bool,
    /// sql_mode NO_BACKSLASH_ESCAPES: a backslash in a string is a backslash.
    pub no_backslash_escapes: bool,
    /// The server's version as MySQL counts it (8.4.3 is 80403): `/*!80500 ... */` is code from it on, a comment before.
    /// `None`: any server of at least [`LexOptions::SERVER_VERSION_MIN`], perhaps several; a text whose meaning then is
    /// open is [`crate::Traits::OPEN_VERSION_COMMENT`].
    pub server_version: Option<u32>,
}

impl LexOptions {
    /// The oldest server that there may be.
    pub const SERVER_VERSION_MIN: u32 = 80_026;
    /// No server ever has this version: what is written for it is a comment everywhere.
    pub const SERVER_VERSION_NEVER: u32 = 999_999;

    /// For the same text after [`crate::ddl::decode`].
    #[must_use]
    pub fn for_utf8(mut self) -> Self {
        self.charset = ClientCharset::AsciiSafe;
        self
    }

    /// Reads what matters for lexing out of a `sql_mode` value, as the session tracker reports it.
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
