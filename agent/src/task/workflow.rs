//! `vt-agent workflow`: the child process that runs one workflow. It gets a normal priority, because writers wait for it
//! during a switch.

use tokio::{net::UnixStream, sync::watch};
use vt_proto::wire::{WorkflowInput, WorkflowReport};

use crate::{
    config::Config,
    tasks::{frames, workflows::own_server},
};

/// Returns when the agent closes its socket.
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
    let server = own_server(&config);
    tokio::select! {
        () = receiving => {}
        () = sending => {}
        () = Box::pin(vt_workflow::run(&server, &config.data_dir, received, &reports)) => {}
    }
    Ok(())
}
