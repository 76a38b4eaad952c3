//! What a backup needs to know about InnoDB pages: their size, their checksum, and the first pages of a new tablespace.
//! It never reads rows.

use crc_fast::crc32_iscsi as crc;

/// The tablespace flag for encryption.
pub const SPACE_ENCRYPTED: u32 = 1 << 13;
/// The length of a first page's header, up to and including the tablespace flags.
pub const HEADER_LENGTH: usize = 58;
const SPACE_ID: usize = 34;
const BODY: usize = 38;
const SPACE_FLAGS: usize = 54;
const TRAILER_LENGTH: usize = 8;
const NO_CHECKSUM: u32 = 0xDEAD_BEEF;
/// The page type for tables with `COMPRESSION=`. The stored checksum is that of the uncompressed page.
const TYPE_COMPRESSED: [u8; 2] = [0, 14];
/// The space ids that InnoDB reserves for undo tablespaces. It assigns them from the top down.
const UNDO_IDS: std::ops::Range<u32> = 0xFFFF_FFF0 - 127 * 400_000..0xFFFF_FFF0;

/// The page format of a tablespace, given by its flags.
#[derive(Clone, Copy, Debug, Default)]
pub struct Form(pub u32);

fn word(page: &[u8], at: usize) -> u32 {
    page[at..]
        .first_chunk()
        .copied()
        .map_or(0, u32::from_be_bytes)
}

impl Form {
    pub fn of_header(header: &[u8; HEADER_LENGTH]) -> Self {
        Self(word(header, SPACE_FLAGS))
    }

    /// Encodes the compressed page size. Zero unless the table has `ROW_FORMAT=COMPRESSED`.
    fn zip_shift(self) -> u32 {
        self.0 >> 1 & 7
    }

    pub fn size(self) -> usize {
        match (self.zip_shift(), self.0 >> 6 & 7) {
            (0, 0) => 16 << 10,
            (0, shift) | (shift, _) => 512 << shift,
        }
    }

    fn checksum(self, page: &[u8]) -> u32 {
        match self.zip_shift() {
            0 => crc(&page[4..26]) ^ crc(&page[BODY..page.len() - TRAILER_LENGTH]),
            _ => crc(&page[4..16]) ^ crc(&page[24..26]) ^ crc(&page[SPACE_ID..]),
        }
    }

    /// Verifies a page's length and checksum. The page must not be all zeros.
    pub fn is_intact(self, page: &[u8]) -> bool {
        if page.len() != self.size() {
            return false;
        }
        let (stored, trailer) = (word(page, 0), page.len() - TRAILER_LENGTH);
        let ends_agree = self.zip_shift() != 0
            || (stored, word(page, 20)) == (word(page, trailer), word(page, trailer + 4));
        page[24..26] == TYPE_COMPRESSED
            || (ends_agree && (stored == NO_CHECKSUM || stored == self.checksum(page)))
    }

    /// Builds the first page, and returns the size, of a tablespace created during the clone. The donor does not send
    /// the file; crash recovery finds it by this page, and fills it from the redo log.
    pub fn new_space(self, id: u32, [major, minor, patch]: [u32; 3]) -> (Vec<u8>, u64) {
        let mut page = vec![0; self.size()];
        let put = |page: &mut [u8], at: usize, value: u32| {
            page[at..at + 4].copy_from_slice(&value.to_be_bytes())
        };
        for (at, value) in [
            (8, major * 10_000 + minor * 100 + patch),
            (12, 1),
            (SPACE_ID, id),
            (BODY, id),
            (SPACE_FLAGS, self.0),
        ] {
            put(&mut page, at, value);
        }
        let checksum = self.checksum(&page);
        put(&mut page, 0, checksum);
        if self.zip_shift() == 0 {
            put(&mut page, self.size() - TRAILER_LENGTH, checksum);
        }
        (
            page,
            if UNDO_IDS.contains(&id) {
                16 << 20
            } else {
                7 * self.size() as u64
            },
        )
    }
}
