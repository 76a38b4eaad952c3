//! A client's command in a buffer of its own. Rewrites keep the original, so that the command can be planned again.

use vt_wire::packet::{self, HEADER_LENGTH, join_payload, put_packet};

use crate::net::socket::{give_back, lend_buffer};

pub(crate) struct Incoming {
    pub wire: Vec<u8>,
    /// The payload, if it did not come in one packet.
    joined: Option<Vec<u8>>,
    /// The packets as the client sent them, saved once `wire` has been rewritten.
    original: Option<Vec<u8>>,
    /// The sequence id of the answer's first packet.
    pub reply_sequence: u8,
    /// Where its SQL begins in the payload: after the command's byte, and a query's attributes.
    pub text_start: u32,
}

impl Incoming {
    #[inline]
    pub fn new(wire: Vec<u8>, reply_sequence: u8) -> Self {
        let is_single = wire.len() < HEADER_LENGTH + packet::PAYLOAD_LENGTH_MAX;
        Self {
            joined: (!is_single).then(|| join_payload(&wire)),
            wire,
            original: None,
            reply_sequence,
            text_start: 1,
        }
    }

    pub fn payload(&self) -> &[u8] {
        self.joined
            .as_deref()
            .unwrap_or(&self.wire[HEADER_LENGTH..])
    }

    pub fn text(&self) -> &[u8] {
        &self.payload()[self.text_start as usize..]
    }

    pub(super) fn replace_text(&mut self, text: &[u8]) {
        let mut payload = lend_buffer();
        payload.extend_from_slice(&self.payload()[..self.text_start as usize]);
        payload.extend_from_slice(text);
        if self.original.is_none() {
            self.original = Some(std::mem::replace(&mut self.wire, lend_buffer()));
        }
        self.wire.clear();
        put_packet(&mut self.wire, 0, &payload);
        self.joined = None;
        if payload.len() < packet::PAYLOAD_LENGTH_MAX {
            give_back(payload)
        } else {
            self.joined = Some(payload)
        }
    }

    /// Restores the client's original command. `unsent` has the request's packets, which may have been moved out of it.
    pub(super) fn restore(&mut self, unsent: Vec<u8>) {
        let wire = match self.original.take() {
            Some(original) => original,
            None if self.wire.is_empty() => unsent,
            None => return,
        };
        *self = Self::new(wire, self.reply_sequence);
    }

    /// Returns the command's buffers to the thread's pool.
    #[inline]
    pub(super) fn finish(&mut self) {
        give_back(std::mem::take(&mut self.wire));
        self.original.take().into_iter().for_each(give_back);
    }
}
