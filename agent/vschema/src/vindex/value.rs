//! A value of a sharding column, and its conversions for vindexes. The column type is not known here: the caller, which
//! has the schema, first converts a literal to the form that the column would store.

/// The length of the longest 64-bit number, including its sign.
const DIGITS_MAX: usize = 20;

/// A column value, borrowed from a statement or a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Value<'a> {
    Null,
    Signed(i64),
    Unsigned(u64),
    /// Text in UTF-8, or bytes.
    Bytes(&'a [u8]),
}

impl<'a> Value<'a> {
    /// The value as a non-negative integer, if it is one. A string must consist only of digits.
    #[inline]
    pub(super) fn unsigned(self) -> Option<u64> {
        match self {
            Value::Null => None,
            Value::Signed(number) => number.try_into().ok(),
            Value::Unsigned(number) => Some(number),
            Value::Bytes(text) => parse_digits(text),
        }
    }

    /// Like `unsigned`, but returns a negative number as its two's complement.
    #[inline]
    pub(super) fn bits(self) -> Option<u64> {
        match self {
            Value::Signed(number) => Some(number.cast_unsigned()),
            other => other.unsigned(),
        }
    }

    /// The value as text; NULL is empty.
    #[inline]
    pub(super) fn text(self, buffer: &'a mut TextBuffer) -> &'a [u8] {
        match self {
            Value::Null => &[],
            Value::Signed(number) => buffer.write(number.unsigned_abs(), number < 0),
            Value::Unsigned(number) => buffer.write(number, false),
            Value::Bytes(bytes) => bytes,
        }
    }
}

/// A buffer for formatting a number without allocating.
#[derive(Default)]
pub(super) struct TextBuffer([u8; DIGITS_MAX]);

impl TextBuffer {
    fn write(&mut self, mut number: u64, is_negative: bool) -> &[u8] {
        let mut at = DIGITS_MAX;
        loop {
            at -= 1;
            self.0[at] = b'0' + (number % 10) as u8;
            number /= 10;
            if number == 0 {
                break;
            }
        }
        if is_negative {
            at -= 1;
            self.0[at] = b'-';
        }
        &self.0[at..]
    }
}

fn parse_digits(text: &[u8]) -> Option<u64> {
    if text.is_empty() {
        return None;
    }
    text.iter().try_fold(0u64, |number, byte| {
        let digit = byte.is_ascii_digit().then(|| u64::from(byte - b'0'))?;
        number.checked_mul(10)?.checked_add(digit)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_strings_that_consist_of_digits_are_numbers() {
        let cases: [(&[u8], Option<u64>); 9] = [
            (b"0", Some(0)),
            (b"007", Some(7)),
            (b"18446744073709551615", Some(u64::MAX)),
            (b"18446744073709551616", None),
            (b"", None),
            (b" 1", None),
            (b"-1", None),
            (b"1.0", None),
            (b"1abc", None),
        ];
        for (text, number) in cases {
            assert_eq!(Value::Bytes(text).unsigned(), number, "{text:?}");
        }
    }

    #[test]
    fn numbers_are_formatted_as_decimal_text() {
        for number in [0, 7, -1, i64::MIN, i64::MAX] {
            let mut buffer = TextBuffer::default();
            let text = Value::Signed(number).text(&mut buffer).to_vec();
            assert_eq!(text, number.to_string().into_bytes());
        }
        let mut buffer = TextBuffer::default();
        let text = Value::Unsigned(u64::MAX).text(&mut buffer);
        assert_eq!(text, u64::MAX.to_string().as_bytes());
    }
}
