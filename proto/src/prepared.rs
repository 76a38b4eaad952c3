//! Parses and prints the ids (XIDs) of prepared XA transactions.

use std::fmt;

use crate::wire::PreparedTransaction;

/// Formats part of an XID as text if it is plain ASCII (`order-17`), and otherwise as hex (`0x00ff`).
#[must_use]
pub fn part(bytes: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_graphic() && !matches!(byte, b'\'' | b',' | b'"');
    let is_text = bytes.iter().all(is_plain) && !bytes.starts_with(b"0x");
    if is_text {
        bytes.iter().map(|byte| char::from(*byte)).collect()
    } else {
        format!("0x{}", crate::hex(bytes))
    }
}

/// The inverse of [`part`]. Text that is not valid hex is taken literally.
#[must_use]
pub fn bytes(text: &str) -> Vec<u8> {
    let read = text.strip_prefix("0x").and_then(crate::unhex);
    read.unwrap_or_else(|| text.as_bytes().to_vec())
}

/// Prints `order-17`, or `order-17,b1,2` if the XID has a branch qualifier or a non-default format id.
impl fmt::Display for PreparedTransaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&part(&self.global))?;
        if !self.branch.is_empty() || self.format != 1 {
            write!(f, ",{},{}", part(&self.branch), self.format)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn xid_parts_round_trip_through_their_text_form() {
        for (written, text) in [
            (&b"order-17"[..], "order-17"),
            (b"\0\xff", "0x00ff"),
            (b"0xab", "0x30786162"),
            (b"it's", "0x69742773"),
            (b"", ""),
        ] {
            assert_eq!(part(written), text);
            assert_eq!(bytes(text), written);
        }
        assert_eq!(bytes("0xabc"), b"0xabc");
        let transaction = |branch: &[u8], format| PreparedTransaction {
            format,
            global: b"g".to_vec(),
            branch: branch.to_vec(),
        };
        assert_eq!(transaction(b"", 1).to_string(), "g");
        assert_eq!(transaction(b"b", 1).to_string(), "g,b,1");
        assert_eq!(transaction(b"", 7).to_string(), "g,,7");
    }
}
