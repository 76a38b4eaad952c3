//! `vt-agent workflow`: the child process that runs one workflow. It gets a normal priority, because writers wait for it
//! during a switch.

use tokio::{net::UnixStream, sync::watch};
use vt_client::{Account, Secret};
use vt_proto::{
    user::STREAM_USER,
    wire::{WorkflowInput, WorkflowReport},
};
use vt_workflow::{Peer, Process};

use crate::{
    config::Config,
    mysqld::{APP_USER, own_server},
    tasks::frames,
};

/// Runs the workflow, and returns when the agent closes its socket.
pub(super) async fn serve(config: Config, mut socket: UnixStream) -> anyhow::Result<()> {
    let (mut reading, mut writing) = socket.split();
    let (inputs, received) = watch::channel::<WorkflowInput>(frames::receive(&mut reading).await?);
    let (reports, mut made) = watch::channel(WorkflowReport::default());
    let receiving = async {
        while let Ok(input) = frames::receive(&mut reading).await {
            inputs.send_replace(input);
        }
    };
    let sending = async {
        while made.changed().await.is_ok() {
            let report = made.borrow_and_update().clone();
            if frames::send(&mut writing, &report).await.is_err() {
                break;
            }
        }
    };
    let (server, peer) = (own_server(&config), peer(&config)?);
    let process = Process::new(server, peer, config.data_dir.clone(), received, reports);
    tokio::select! {
        () = receiving => {}
        () = sending => {}
        () = vt_workflow::run(process) => {}
    }
    Ok(())
}

/// Connects to other tablets with the routers' accounts, because the agent's own works only on its host.
fn peer(config: &Config) -> anyhow::Result<Peer> {
    let account = |user: &str, password: &Secret| Account {
        user: user.to_owned(),
        password: password.clone(),
    };
    Ok(Peer {
        tls: config.peer_tls()?,
        reader: account(APP_USER, &config.credentials.app),
        streamer: account(STREAM_USER, &config.credentials.stream),
    })
}
