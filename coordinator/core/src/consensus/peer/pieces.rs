//! Splits append messages to fit the transport's size limit. The library puts everything that it sends to one member at
//! a time into a single message.

use std::mem;

use prost::Message;
use vt_proto::wire::RaftMessage;

use super::MESSAGE_BYTES_MAX;

/// Splits a message into equivalent consecutive messages, each with a few entries or a single large one.
pub(super) fn pieces(message: RaftMessage) -> Vec<RaftMessage> {
    let (mut pieces, mut rest) = (Vec::new(), message);
    while let Some(at) = first_too_many(&rest) {
        let later = rest.entries.split_off(at);
        let entries = mem::take(&mut rest.entries);
        let mut next = rest.clone();
        if let Some(last) = entries.last() {
            (next.index, next.log_term) = (last.index, last.term);
        }
        next.entries = later;
        rest.entries = entries;
        pieces.push(mem::replace(&mut rest, next));
    }
    pieces.push(rest);
    pieces
}

fn first_too_many(message: &RaftMessage) -> Option<usize> {
    let mut bytes = 0;
    message.entries.iter().enumerate().position(|(at, entry)| {
        bytes += entry.encoded_len() as u64;
        at > 0 && bytes > MESSAGE_BYTES_MAX
    })
}

#[cfg(test)]
mod tests {
    use vt_proto::wire::RaftEntry;

    use super::*;

    #[test]
    fn a_large_append_message_is_split_into_consecutive_messages_within_the_size_limit() {
        let entry = |(index, kib): (u64, usize)| RaftEntry {
            index,
            term: index / 3,
            data: vec![7; kib << 10],
            ..RaftEntry::default()
        };
        let sizes = [1, 600, 600, 1_500, 1, 1, 1_023];
        let message = RaftMessage {
            index: 10,
            log_term: 3,
            commit: 9,
            entries: (11..).zip(sizes).map(entry).collect(),
            ..RaftMessage::default()
        };
        let pieces = pieces(message.clone());
        let lengths: Vec<usize> = pieces.iter().map(|it| it.entries.len()).collect();
        assert_eq!(lengths, [2, 1, 1, 2, 1]);
        for pair in pieces.windows(2) {
            let last = pair[0].entries.last().unwrap();
            assert_eq!((pair[1].index, pair[1].log_term), (last.index, last.term));
        }
        assert!(pieces.iter().all(|it| it.commit == 9));
        let entries: Vec<RaftEntry> = pieces.into_iter().flat_map(|it| it.entries).collect();
        assert_eq!(entries, message.entries);
    }
}
