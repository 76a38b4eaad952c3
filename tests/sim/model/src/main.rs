//! The tablets of one cell, for the benchmark of many tablets (`tests/cluster/src/bench/scale.rs`). Each runs the agent's own
//! streams to the coordinators, with a simulated supervisor in place of mysqld.
//!
//! `bench_fleet CELL TABLETS CERTIFICATE KEY CA COORDINATOR...` runs every third of TABLETS. It answers each line of its
//! input with its counts. `dead N` says before that that tablet N has died, and `dead-cell N` that a whole cell has.

use std::{
    env,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use anyhow::{Context, bail};
use futures_util::future::BoxFuture;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    sync::{Semaphore, watch},
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;
use vt_agent::uplink::{
    Connections, RequestHandler, Stream, report::Uplink, router_link::RouterLink,
};
use vt_proto::{
    topology::Endpoint,
    wire::{AgentAnswer, AgentRequest},
};
use vt_tls::{files::TlsFiles, live::Live, role::Role};

mod tablet;

use tablet::{CELLS, Fleet, SimulatedTablet};

/// The tablets share two cores with the coordinators that are measured, so they should take little.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Real agents each have a processor for their handshakes. Here only so many begin theirs at a time.
const STARTING_MAX: usize = 16;
/// An agent that is not connected after this time lets the next one start, and goes on trying.
const START_TIME_MAX: Duration = Duration::from_millis(500);

struct EmptyAnswers;

impl RequestHandler for EmptyAnswers {
    fn answer(
        self: Arc<Self>,
        request: AgentRequest,
        _: Stream,
    ) -> BoxFuture<'static, Option<AgentAnswer>> {
        let id = request.id;
        Box::pin(async move {
            Some(AgentAnswer {
                id,
                ..AgentAnswer::default()
            })
        })
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let arguments = Vec::from_iter(env::args().skip(1));
    let [cell, tablets, certificate, key, ca, coordinators @ ..] = &arguments[..] else {
        bail!("usage: bench_fleet CELL TABLETS CERTIFICATE KEY CA COORDINATOR...");
    };
    let files = TlsFiles {
        certificate: certificate.into(),
        key: key.into(),
        ca: ca.into(),
    };
    let tls = Live::start(files, Role::Agent, Default::default()).await?;
    let endpoint = |text: &String| {
        let (host, port) = text
            .rsplit_once(':')
            .context("a coordinator is host:port")?;
        anyhow::Ok(Endpoint {
            host: host.to_owned(),
            port: port.parse()?,
        })
    };
    let mut coordinators = coordinators
        .iter()
        .map(endpoint)
        .collect::<Result<Vec<_>, _>>()?;
    let (fleet, starting) = (
        Arc::<Fleet>::default(),
        Arc::new(Semaphore::new(STARTING_MAX)),
    );
    let mut links = Vec::new();
    for number in (cell.parse()?..tablets.parse()?).step_by(CELLS) {
        coordinators.rotate_left(1);
        let shared = Connections {
            coordinators: coordinators.clone(),
            tls: Some(tls.clone()),
            ..Connections::default()
        };
        let death = CancellationToken::new();
        links.push((number, shared.connected.subscribe(), death.clone()));
        tokio::spawn(run_agent(
            SimulatedTablet::new(number, fleet.clone()),
            shared,
            starting.clone(),
            death,
        ));
    }
    obey_commands(&fleet, &links).await
}

/// A tablet's number, whether it is connected to the leader, and what ends it.
type Link = (usize, watch::Receiver<bool>, CancellationToken);

async fn obey_commands(fleet: &Fleet, links: &[Link]) -> anyhow::Result<()> {
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        match line.split_once(' ') {
            Some(("dead", number)) => {
                let number = number.parse()?;
                fleet
                    .deaths
                    .send_modify(|it| it.tablet = Some((number, Instant::now())));
                links
                    .iter()
                    .filter(|it| it.0 == number)
                    .for_each(|it| it.2.cancel());
            }
            Some(("dead-cell", cell)) => {
                let cell = cell.parse()?;
                fleet
                    .deaths
                    .send_modify(|it| it.cell = Some((cell, Instant::now())));
            }
            _ => {}
        }
        let connected = links.iter().filter(|it| *it.1.borrow()).count();
        let [primaries, deposed, demoted_unix_us] = [
            &fleet.primaries,
            &fleet.deposed_alive,
            &fleet.demoted_unix_us,
        ]
        .map(|it| it.load(Ordering::Relaxed));
        println!("{connected} {primaries} {deposed} {demoted_unix_us}");
    }
    Ok(())
}

async fn run_agent(
    tablet: SimulatedTablet,
    shared: Connections,
    starting: Arc<Semaphore>,
    death: CancellationToken,
) {
    let turn = starting.acquire().await;
    let (reports, arrivals) = (watch::Sender::default(), watch::Sender::default());
    let (_elsewhere, questions) = vt_router::elsewhere::asking();
    let requests = Arc::new(EmptyAnswers);
    let link = RouterLink {
        shared: shared.clone(),
        router: tablet.alias(),
        questions,
        requests: requests.clone(),
    };
    let mut connected = shared.connected.subscribe();
    let uplink = Uplink {
        shared,
        reports: reports.subscribe(),
        arrivals: arrivals.clone(),
        requests,
    };
    let started = async {
        drop(timeout(START_TIME_MAX, connected.wait_for(|it| *it)).await);
        drop(turn);
    };
    let supervising = death.run_until_cancelled(tablet.supervise(arrivals.subscribe(), reports));
    tokio::spawn(uplink.run(death.clone()));
    tokio::spawn(link.run(true, death.clone()));
    tokio::join!(supervising, started);
}
