//! Keeps the last lines of a program's log in memory for the support bundle, because a service cannot read its journal.

use std::{
    collections::VecDeque,
    io,
    sync::{Mutex, PoisonError},
};

/// The size limit of each log in a support bundle.
pub const BYTES_MAX: usize = 512 << 10;

/// A buffer that keeps the newest lines written to it.
#[derive(Debug, Default)]
pub struct LogTail(Mutex<VecDeque<u8>>);

impl LogTail {
    pub const fn new() -> Self {
        Self(Mutex::new(VecDeque::new()))
    }

    pub fn text(&self) -> Vec<u8> {
        let kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        kept.iter().copied().collect()
    }
}

impl io::Write for &LogTail {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let taken = &bytes[bytes.len().saturating_sub(BYTES_MAX)..];
        while kept.len() + taken.len() > BYTES_MAX {
            let line = kept.iter().position(|byte| *byte == b'\n');
            let end = line.map_or(kept.len(), |at| at + 1);
            kept.drain(..end);
        }
        kept.extend(taken);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn a_full_buffer_drops_its_oldest_lines_whole() {
        let tail = LogTail::new();
        for number in 0..BYTES_MAX / 8 {
            let line = format!("line {number}\n");
            (&tail).write_all(line.as_bytes()).unwrap();
        }
        let text = String::from_utf8(tail.text()).unwrap();
        assert!((BYTES_MAX - 16..=BYTES_MAX).contains(&text.len()));
        assert!(text.starts_with("line ") && text.ends_with("line 65535\n"));
        (&tail).write_all(&vec![b'x'; 2 * BYTES_MAX]).unwrap();
        assert_eq!(tail.text().len(), BYTES_MAX);
    }
}
