//! `vtctl top`: polls the coordinators, reads keys and redraws the terminal.

use std::{
    io::{self, IsTerminal as _, Read as _, Write as _},
    pin::pin,
    time::Duration,
};

use anyhow::Context as _;
use crossterm::terminal;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::mpsc,
    time::sleep,
};
use vt_proto::{
    query_rule::QueryRule,
    wire::{ActivityView, GetActivityRequest, KillSessionRequest},
};

use super::{queries::rules, status};
use crate::{
    client::{Client, OnCallClient},
    failure::Failure,
    global::Global,
    output::{self, Format},
    views::top::{Choices, ClusterActivity, KeyAction, fitted},
};

const INTERVAL: Duration = Duration::from_secs(2);
/// The size of the single screen that is printed when the output is not a terminal.
const PLAIN_SIZE: (usize, usize) = (160, 60);
/// The size to assume if the terminal does not report one.
const USUAL_SIZE: (u16, u16) = (80, 24);
const KEYS_MAX: usize = 64;

pub async fn run(global: &Global) -> anyhow::Result<()> {
    let mut client = global.client()?;
    let cluster = look(&mut client).await?;
    if global.output == Format::Table && io::stdout().is_terminal() && io::stdin().is_terminal() {
        return Box::pin(live(cluster, client, global)).await;
    }
    output::print(global.output, &cluster.json(), |_| {
        cluster.lines(&Choices::default(), PLAIN_SIZE).join("\n")
    })
}

/// Fetches the statements and sessions of all routers.
pub async fn activity(client: &mut Client) -> Result<ActivityView, Failure> {
    let request = GetActivityRequest::default();
    client.call(request, OnCallClient::get_activity).await
}

async fn look(client: &mut Client) -> Result<ClusterActivity, Failure> {
    Ok(ClusterActivity {
        status: status::fetch(client, None).await?,
        activity: activity(client).await?,
    })
}

async fn kill(global: &Global, request: KillSessionRequest) -> anyhow::Result<()> {
    let mut client = global.client()?;
    client.call(request, OnCallClient::kill_session).await?;
    Ok(())
}

async fn set_rule(global: &Global, rule: QueryRule) -> anyhow::Result<()> {
    Ok(rules::put(&mut global.client()?, vec![rule], rules::USUAL_DURATION_MS).await?)
}

async fn live(
    mut cluster: ClusterActivity,
    mut client: Client,
    global: &Global,
) -> anyhow::Result<()> {
    let mut terminated = signal(SignalKind::terminate())?;
    let _screen = Screen::take().context("cannot set up the terminal")?;
    let (mut keys, mut choices, mut trouble) = (keys(), Choices::default(), None);
    // Polling runs concurrently with reading keys, so that `q` works while no coordinator answers.
    let (found, mut newest) = mpsc::channel(1);
    let mut looking = pin!(async {
        loop {
            sleep(INTERVAL).await;
            drop(found.send(look(&mut client).await).await);
        }
    });
    loop {
        draw(&cluster, &choices, trouble.as_deref())?;
        tokio::select! {
            () = &mut looking => return Ok(()),
            _ = terminated.recv() => return Ok(()),
            Some(looked) = newest.recv(), if !choices.is_paused() => match looked {
                Ok(fresh) => (cluster, trouble) = (fresh, None),
                Err(failure) => trouble = Some(format!("NOT UP TO DATE: {}", failure.message)),
            },
            key = keys.recv() => match key.map_or(Some(KeyAction::Quit), |key| choices.press(key, &cluster.activity)) {
                Some(KeyAction::Quit) => return Ok(()),
                Some(KeyAction::Kill(request)) => {
                    let outcome = kill(global, request).await;
                    choices.news = outcome.map_or_else(|it| it.to_string(), |()| "kill request sent for the session".to_owned());
                }
                Some(KeyAction::SetRule(rule)) => {
                    let outcome = set_rule(global, rule).await;
                    choices.news = outcome.map_or_else(|it| it.to_string(), |()| "the rule is set; see `vtctl queries rules`".to_owned());
                }
                None => {}
            },
        }
    }
}

fn draw(cluster: &ClusterActivity, choices: &Choices, trouble: Option<&str>) -> io::Result<()> {
    let size = terminal::size()
        .ok()
        .filter(|(width, height)| *width.min(height) > 0);
    let (width, height) = size.unwrap_or(USUAL_SIZE);
    // The last column stays free: erasing to the end of a full line would erase its last character.
    let (width, height) = (usize::from(width) - 1, usize::from(height) - 1);
    let mut lines = cluster.lines(choices, (width, height));
    lines.resize(height, String::new());
    if let (Some(first), Some(trouble)) = (lines.first_mut(), trouble) {
        *first = fitted(trouble, width);
    }
    lines.push(fitted(&choices.last_line(), width));
    let mut out = io::stdout().lock();
    write!(out, "\x1b[H{}\x1b[K", lines.join("\x1b[K\r\n"))?;
    out.flush()
}

/// The typed keys. A separate thread reads them, because the runtime would wait for a blocking read at shutdown.
fn keys() -> mpsc::Receiver<char> {
    let (typed, keys) = mpsc::channel(KEYS_MAX);
    std::thread::spawn(move || {
        let mut bytes = [0; KEYS_MAX];
        while let Ok(count @ 1..) = io::stdin().read(&mut bytes) {
            // Arrow keys and similar keys arrive as escape sequences, which are ignored.
            if count == 1 || bytes[0] != 0x1b {
                for key in String::from_utf8_lossy(&bytes[..count]).chars() {
                    let _ = typed.blocking_send(key);
                }
            }
        }
    });
    keys
}

/// Keeps the terminal in raw mode and on its alternate screen until this is dropped.
struct Screen;

impl Screen {
    fn take() -> io::Result<Self> {
        terminal::enable_raw_mode()?;
        let screen = Self;
        write!(io::stdout(), "\x1b[?1049h")?;
        Ok(screen)
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // The terminal may be gone.
        let _ = write!(io::stdout(), "\x1b[?1049l").and_then(|()| io::stdout().flush());
        let _ = terminal::disable_raw_mode();
    }
}
