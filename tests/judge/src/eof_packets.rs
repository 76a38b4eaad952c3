//! A relay that hides CLIENT_DEPRECATE_EOF in a router's greeting. The client library always uses that capability if it
//! is offered, while older drivers expect EOF packets.

use anyhow::{Context, Result, ensure};
use mysql_async::consts::CapabilityFlags;
use mysql_async::{Opts, OptsBuilder};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// The bytes between the server's version and the upper half of its capabilities: the version's terminator, the
/// connection id, a part of the salt, a filler, the lower half, the character set and the status.
const BEFORE_CAPABILITIES: usize = 1 + 4 + 8 + 1 + 2 + 1 + 2;

pub struct EofPackets {
    router: Opts,
    port: u16,
    /// Ends the relay when it is dropped.
    _task: JoinSet<()>,
}

impl EofPackets {
    pub async fn start(router: &Opts) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let port = listener.local_addr()?.port();
        let address = (router.ip_or_hostname().to_owned(), router.tcp_port());
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut sessions = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                sessions.spawn(relay(client, address.clone()));
            }
        });
        Ok(EofPackets {
            router: router.clone(),
            port,
            _task: task,
        })
    }

    /// The options of a session with the router through this relay.
    pub fn options(&self) -> OptsBuilder {
        let options = OptsBuilder::from_opts(self.router.clone());
        options.ip_or_hostname("127.0.0.1").tcp_port(self.port)
    }
}

async fn relay(mut client: TcpStream, address: (String, u16)) -> Result<()> {
    let mut router = TcpStream::connect(address).await?;
    client.set_nodelay(true)?;
    router.set_nodelay(true)?;
    let header = router.read_u32_le().await?;
    let mut greeting = vec![0; header as usize & 0xff_ffff];
    router.read_exact(&mut greeting).await?;
    let version_end = greeting.iter().position(|it| *it == 0);
    let last = version_end.and_then(|it| greeting.get_mut(it + BEFORE_CAPABILITIES + 1));
    let last = last.context("the greeting is too short")?;
    let [.., bit] = CapabilityFlags::CLIENT_DEPRECATE_EOF.bits().to_le_bytes();
    ensure!(*last & bit != 0, "CLIENT_DEPRECATE_EOF is not offered");
    *last ^= bit;
    client.write_u32_le(header).await?;
    client.write_all(&greeting).await?;
    copy_bidirectional(&mut client, &mut router).await?;
    Ok(())
}
