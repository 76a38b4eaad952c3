//! Sends a server the file of LOAD DATA LOCAL: the client's, or the lines of it that belong to one shard.

use vt_wire::packet::put_packet;
use vt_wire::upload::UploadScanner;
use vt_wire::{Capabilities, Malformed};

use super::{Relay, Relayed, given_up};
use crate::backend::sink::Sink;

/// The size of the packets that the `mysql` client sends, too.
const PACKET_LENGTH: usize = 16_000;

impl Relay<'_, '_> {
    /// Rejects a server's request for a local file unless the client sent LOAD DATA LOCAL and allows it.
    pub(super) fn check_upload(&self) -> Result<(), Malformed> {
        let is_able = self.state.has_capability(Capabilities::LOCAL_FILES);
        if self.uploads && is_able {
            Ok(())
        } else {
            Err(Malformed("unexpected request for a LOCAL INFILE file"))
        }
    }

    /// Forwards the client's file to the server, and returns the next sequence id. It keeps reading even if the server
    /// connection is lost, because the client reads nothing until it has sent the whole file.
    pub(super) async fn upload(&mut self, sequence: u8) -> Result<u8, Relayed> {
        if let Some(file) = self.file.take() {
            return self.send_own_file(file, sequence).await;
        }
        let Sink::Client(client) = &mut *self.sink else {
            return Err(Relayed::Abandoned);
        };
        let mut scanner = UploadScanner::new(sequence);
        let mut is_lost = false;
        loop {
            let ready = scanner.feed(client.input_mut());
            if is_lost {
                client.consume(ready);
            } else if ready > 0 {
                let server = &mut self.connection.channel;
                tokio::select! {
                    biased;
                    result = client.forward(ready, server) => is_lost = result.is_err(),
                    () = given_up(self.worker, self.place) => is_lost = true,
                }
                if is_lost {
                    client.consume(ready);
                }
            }
            if scanner.is_done() {
                client.begin_answer();
                let sequence = scanner.reply_sequence();
                return if is_lost {
                    Err(Relayed::Lost {
                        sent_any: true,
                        boundary: Some(sequence),
                    })
                } else {
                    Ok(sequence)
                };
            }
            tokio::select! {
                biased;
                result = client.fill() => match result {
                    Ok(1..) => {}
                    _ => return Err(Relayed::Abandoned),
                },
                () = self.connection.channel.closed(), if !is_lost => is_lost = true,
                () = self.state.process.ended() => return Err(Relayed::Abandoned),
            }
        }
    }

    async fn send_own_file(&mut self, file: &[u8], mut sequence: u8) -> Result<u8, Relayed> {
        let mut wire = Vec::new();
        for payload in file.chunks(PACKET_LENGTH).chain([&[][..]]) {
            sequence = put_packet(&mut wire, sequence, payload);
        }
        let is_sent = tokio::select! {
            biased;
            written = self.connection.channel.write(&wire) => written.is_ok(),
            () = given_up(self.worker, self.place) => false,
            () = self.state.process.ended() => return Err(Relayed::Abandoned),
        };
        is_sent.then_some(sequence).ok_or(Relayed::Lost {
            sent_any: false,
            boundary: None,
        })
    }
}
