//! Gives ZEROFILL columns of a text result their zeros back, which a union of shards drops.

use vt_wire::reader::put_lenenc_bytes;
use vt_wire::{Malformed, PayloadReader};

use crate::backend::head::padded_width;
use crate::catalog::Origins;

/// Stands for NULL in a text row.
const NULL: u8 = 0xfb;

/// The width of each column of a result, or 0 if it is not padded.
pub(super) struct Widths(Vec<usize>);

impl Widths {
    /// `None` if no row needs padding. A binary row has numbers, which the client pads.
    pub fn of(origins: Option<&Origins>, is_binary: bool) -> Option<Self> {
        let widths = origins?.iter().map(|it| padded_width(it).unwrap_or(0));
        (!is_binary && widths.clone().any(|it| it > 0)).then(|| Widths(widths.collect()))
    }

    pub fn pad(&self, row: &[u8]) -> Result<Vec<u8>, Malformed> {
        let (mut padded, mut rest) = (Vec::new(), row);
        for width in &self.0 {
            if let Some(others) = rest.strip_prefix(&[NULL]) {
                padded.push(NULL);
                rest = others;
                continue;
            }
            let mut reader = PayloadReader::new(rest);
            let value = reader.lenenc_bytes()?;
            let zeros = vec![b'0'; width.saturating_sub(value.len())];
            put_lenenc_bytes(&mut padded, &[&zeros[..], value].concat());
            rest = reader.rest();
        }
        Ok(padded)
    }
}
