//! Messages between an agent and the child process of a task: a length, then protobuf.

use std::io;

use prost::Message;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The maximum message length, far above the size of the GTID sets and table names in a message.
const LENGTH_MAX: u64 = 32 << 20;

pub async fn send(line: &mut (impl AsyncWrite + Unpin), message: &impl Message) -> io::Result<()> {
    let mut bytes = (message.encoded_len() as u64).to_be_bytes().to_vec();
    message.encode(&mut bytes)?;
    line.write_all(&bytes).await
}

pub async fn receive<M: Message + Default>(line: &mut (impl AsyncRead + Unpin)) -> io::Result<M> {
    let length = line.read_u64().await?;
    if length > LENGTH_MAX {
        return Err(io::Error::other(format!(
            "a message of {length} bytes is too long"
        )));
    }
    let mut bytes = vec![0; length as usize];
    line.read_exact(&mut bytes).await?;
    Ok(M::decode(&bytes[..])?)
}
