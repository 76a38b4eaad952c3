//! The client side of the CLONE protocol. It passes on the donor's pages without inspecting them.

use std::time::Duration;

use bytes::Bytes;
use vt_client::{Connection, ConnectionError, QUERY_TIME_MAX, within};
use vt_proto::gtid::GtidSet;
use vt_wire::{
    Malformed,
    clone::{self, Answer, Stage},
    command::CommandByte,
    response::ERR_BYTE,
};

use super::{Abort, Outlet, assembly::Piece};
use crate::{
    error::Result,
    server::{Queries as _, Server, release},
};

/// The read timeout. It exceeds the five minutes after which a donor blocked by commits or DDL sends its own error.
const SILENCE_MAX: Duration = Duration::from_secs(400);

struct Donor(Connection);

impl Donor {
    async fn enter(server: &Server) -> Result<Self> {
        let mut connection = server.connect().await?;
        // A slow store or the rate limit can block the donor's writes for a long time.
        connection
            .run("SET SESSION net_write_timeout = 1800")
            .await?;
        within(QUERY_TIME_MAX, connection.command(CommandByte::CLONE, &[])).await?;
        let mut donor = Self(connection);
        donor.next().await?;
        Ok(donor)
    }

    async fn send(&mut self, request: &[u8]) -> Result<()> {
        self.0.restart_sequence();
        Ok(within(QUERY_TIME_MAX, self.0.send(request)).await?)
    }

    /// Reads the next message. An error message from the donor is returned as `Err`.
    async fn next(&mut self) -> Result<Bytes> {
        let payload = within(SILENCE_MAX, self.0.payload()).await?;
        if payload.first() == Some(&ERR_BYTE) {
            return Err(ConnectionError::refused(&payload).into());
        }
        if let Ok(Answer::Error { code, message }) = Answer::parse(&payload) {
            let message = String::from_utf8_lossy(message)
                .trim_end_matches('\0')
                .to_owned();
            return Err(ConnectionError::Refused {
                code: code as u16,
                message,
            }
            .into());
        }
        Ok(payload)
    }

    /// Sends a CLONE request and waits until it completes. Returns the locator, if the donor sent one.
    async fn ask(&mut self, request: &[u8]) -> Result<Vec<u8>> {
        self.send(request).await?;
        let mut locator = Vec::new();
        loop {
            match Answer::parse(&self.next().await?)? {
                Answer::Locator(bytes) => locator = bytes.to_vec(),
                Answer::Complete => return Ok(locator),
                _ => {}
            }
        }
    }
}

/// Receives a whole clone. Returns lower and upper bounds of its GTID set, which cannot be known exactly.
pub async fn receive(server: &Server, outlet: &mut Outlet) -> Result<(GtidSet, GtidSet)> {
    let mut donor = Donor::enter(server).await?;
    let abort = Abort::of(server, &donor.0);
    let locator = donor
        .ask(&clone::begin(release(&donor.0.version) < [8, 0, 27]))
        .await?;
    donor.send(clone::EXECUTE).await?;
    let (mut low, mut high, mut extent, mut is_whole) = (None, None, None, false);
    loop {
        let payload = donor.next().await?;
        match Answer::parse(&payload)? {
            Answer::Begins { stage, bytes } => {
                match stage {
                    Stage::Files => outlet.progress.begin("copying files", bytes),
                    Stage::Pages => outlet.progress.begin("copying changed pages", bytes),
                    Stage::Redo => {
                        high = Some(server.connect().await?.executed_at_most().await?);
                        outlet.progress.begin("copying the redo log", bytes);
                    }
                    Stage::Begun | Stage::Done => {}
                }
                outlet.send(Piece::Stage(stage)).await;
            }
            Answer::Ends { stage, descriptor } => {
                // Open a new connection for each stage: stages can take hours, too long to keep one idle.
                let mut second = Donor::enter(server).await?;
                if stage == Stage::Pages {
                    low = Some(server.connect().await?.executed().await?);
                }
                is_whole |= stage == Stage::Redo;
                second
                    .ask(&clone::acknowledgement(&locator, descriptor))
                    .await?;
                second.ask(clone::EXIT).await?;
            }
            Answer::File(stage, file) => outlet.send(Piece::File(stage, file)).await,
            Answer::Extent(next) => extent = Some(next),
            Answer::Data(bytes) => {
                let extent = extent
                    .take()
                    .filter(|extent| extent.length as usize == bytes.len());
                outlet
                    .send(Piece::Data(
                        extent.ok_or(Malformed(
                            "received CLONE data without a matching descriptor",
                        ))?,
                        payload.slice_ref(bytes),
                    ))
                    .await;
            }
            Answer::Complete => break,
            Answer::Locator(_) | Answer::Error { .. } | Answer::Other => {}
        }
    }
    donor.ask(clone::EXIT).await?;
    abort.dismiss();
    Ok(low
        .zip(high)
        .filter(|_| is_whole)
        .ok_or(Malformed("the CLONE ended before its last stage"))?)
}
