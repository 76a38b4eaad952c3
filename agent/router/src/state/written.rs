//! Tracks a session's writes on each replica set, so that its reads on replicas can see them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use vt_proto::gtid::GtidSet;
use vt_proto::ids::ReplicaSetName;

/// A session's last write on each replica set. All participants of the session share it.
pub type Writes = Rc<RefCell<BTreeMap<ReplicaSetName, Written>>>;

/// The GTID of a session's newest write. Replicas apply in order, so one that has it has all earlier writes too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Written {
    text: Rc<str>,
}

impl Written {
    /// Parses a GTID or a GTID set. `None` for any other text.
    #[must_use]
    pub fn parse(text: &[u8]) -> Option<Self> {
        let is_known = |byte: &u8| byte.is_ascii_alphanumeric() || b"-:,_ \n".contains(byte);
        let text = std::str::from_utf8(text).ok()?;
        let is_set = !text.is_empty() && text.bytes().all(|byte| is_known(&byte));
        is_set.then(|| Self {
            text: text.replace('\n', "").into(),
        })
    }

    /// The union of this GTID set and `position`.
    #[must_use]
    pub fn with(&self, position: &Self) -> Self {
        let both = format!("{},{}", self.text, position.text);
        let joined = both.parse::<GtidSet>().map(|it| it.to_string());
        Self {
            text: joined.unwrap_or(both).into(),
        }
    }

    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The source server and the transaction number, if this is a single GTID.
    #[must_use]
    pub fn last(&self) -> Option<(&[u8], u64)> {
        let (source, number) = self.text.rsplit_once(':')?;
        // A part after the UUID that starts with a digit is an interval, because a GTID tag never starts with one.
        let is_interval = |part: &str| part.starts_with(|it: char| it.is_ascii_digit());
        let is_one = !source.contains(',') && !source.split(':').skip(1).any(is_interval);
        let number = number.parse().ok().filter(|_| is_one)?;
        Some((source.as_bytes(), number))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merging_two_gtid_sets_returns_their_union() {
        let server = "b96f0e88-e690-11f1-8ddc-02fc00000001";
        let of = |numbers: &str| Written::parse(format!("{server}:{numbers}").as_bytes()).unwrap();
        assert_eq!(of("9").with(&of("1-7")), of("1-7:9"));
        assert_eq!(of("1-7:9").with(&of("1-12")), of("1-12"));
        // `last` is `None` for a set: a replica that has the set's highest GTID may still lack others.
        assert_eq!(of("1-7:9").last(), None);
    }

    #[test]
    fn the_last_written_gtid_is_known_only_if_the_gtid_set_has_exactly_one() {
        for (text, expected) in [
            (&b"a-b:7"[..], Some(("a-b", 7))),
            (b"a-b:tag:7", Some(("a-b:tag", 7))),
            (b"a-b:1-7", None),
            (b"a-b:1-7,\nc-d:4", None),
        ] {
            let written = Written::parse(text).unwrap();
            let last = written.last();
            let expected = expected.map(|(source, number)| (source.as_bytes(), number));
            assert_eq!(last, expected);
        }
        assert_eq!(
            Written::parse(b"a-b:1-7,\nc-d:4").unwrap().text(),
            "a-b:1-7,c-d:4"
        );
        for text in [&b""[..], b"a'b", b"\xff"] {
            assert_eq!(Written::parse(text), None);
        }
    }
}
