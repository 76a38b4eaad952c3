//! Reads the first bytes of a fuzz input as test options. If the input is too short, each takes its first value.

use vt_sql::{ClientCharset, LexOptions};
use vt_wire::Capabilities;

/// How many piece lengths are read from a fuzz input. They repeat until the data ends.
const CUTS: usize = 3;

/// The unread rest of a fuzz input.
pub(crate) struct Choices<'a> {
    bytes: &'a [u8],
}

impl<'a> Choices<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes }
    }

    pub fn byte(&mut self) -> u8 {
        match self.bytes {
            [first, rest @ ..] => {
                self.bytes = rest;
                *first
            }
            [] => 0,
        }
    }

    pub fn flag(&mut self) -> bool {
        self.byte() & 1 != 0
    }

    pub fn u16(&mut self) -> u16 {
        u16::from_le_bytes([self.byte(), self.byte()])
    }

    pub fn u32(&mut self) -> u32 {
        u32::from(self.u16()) | u32::from(self.u16()) << 16
    }

    pub fn of<T: Copy>(&mut self, list: &[T]) -> T {
        list[usize::from(self.byte()) % list.len()]
    }

    /// Arbitrary capability flags, including undefined ones.
    pub fn capabilities(&mut self) -> Capabilities {
        Capabilities(self.u32())
    }

    pub fn lex_options(&mut self) -> LexOptions {
        let charset = self.of(&[
            ClientCharset::AsciiSafe,
            ClientCharset::Gbk,
            ClientCharset::Gb18030,
            ClientCharset::Big5,
            ClientCharset::Sjis,
            ClientCharset::Latin,
            ClientCharset::Dos,
            ClientCharset::Other,
        ]);
        let modes = self.byte();
        LexOptions {
            charset,
            ansi_quotes: modes & 1 != 0,
            no_backslash_escapes: modes & 2 != 0,
            server_version: self.of(&[None, Some(50_000), Some(80_400), Some(90_700)]),
        }
    }

    pub fn cuts(&mut self) -> Cuts {
        Cuts(std::array::from_fn(|_| 1 + usize::from(self.byte())))
    }

    /// Reads a byte string with a one-byte length prefix.
    pub fn text(&mut self) -> &'a [u8] {
        let length = usize::from(self.byte()).min(self.bytes.len());
        let (text, rest) = self.bytes.split_at(length);
        self.bytes = rest;
        text
    }

    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    pub fn rest(&mut self) -> &'a [u8] {
        std::mem::take(&mut self.bytes)
    }
}

/// The lengths of the pieces into which data is split, to simulate partial reads.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cuts([usize; CUTS]);

impl Cuts {
    /// Multiplies each piece length by `factor`.
    pub fn times(self, factor: usize) -> Self {
        Self(self.0.map(|length| length * factor))
    }

    /// The end offsets of the pieces of `length` bytes. The last one is `length`.
    pub fn ends(self, length: usize) -> impl Iterator<Item = usize> {
        let mut lengths = self.0.into_iter().cycle();
        let mut end = 0;
        std::iter::from_fn(move || {
            if end == length {
                return None;
            }
            end = (end + lengths.next()?).min(length);
            Some(end)
        })
    }

    pub fn pieces(self, bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
        let mut start = 0;
        self.ends(bytes.len())
            .map(move |end| &bytes[std::mem::replace(&mut start, end)..end])
    }
}
