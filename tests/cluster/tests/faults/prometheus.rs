//! Scrapes the real programs as Prometheus would, and has promtool evaluate docs/alerts.yml on the series.
//!
//! The test does not wait ten minutes for an alert: it repeats the last scrape for that long, as if the fault were not
//! fixed.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    sync::Arc,
    time::Duration,
};

use anyhow::ensure;
use serde_json::json;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    process::Command,
    sync::watch,
    task::JoinSet,
    time::{interval, timeout},
};
use vt_kit::root;
use vt_tests::cluster::{local::REPLICA_SET, view::Process};

use super::Done;

const STEP: Duration = Duration::from_secs(5);
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(4);

/// The value of each series.
type Scrape = BTreeMap<String, f64>;

pub fn rules() -> std::io::Result<String> {
    fs::read_to_string(root().join("docs/alerts.yml"))
}

/// How many scrapes it takes to outlast the longest `for:` duration among `alerts` and all paging alerts.
fn repeats(alerts: &str) -> anyhow::Result<usize> {
    let mut longest_s = 0;
    for rule in rules()?.split("- alert: ").skip(1) {
        let name = rule.lines().next().unwrap_or_default();
        if rule.contains("severity: page") || alerts.split(' ').any(|it| it == name) {
            let pause = rule.lines().find_map(|it| it.trim().strip_prefix("for: "));
            let pause = pause.unwrap_or("0s");
            let unit_s = if pause.ends_with('m') { 60 } else { 1 };
            longest_s = longest_s.max(pause[..pause.len() - 1].parse::<usize>()? * unit_s);
        }
    }
    Ok(longest_s / STEP.as_secs() as usize + 2)
}

/// A stand-in for Prometheus, which scrapes the programs' metrics until it is dropped.
pub struct Prometheus {
    scrapes: watch::Receiver<Vec<Scrape>>,
    began_s: f64,
    _scraping: JoinSet<()>,
}

impl Prometheus {
    /// Starts scraping the metrics of these processes, and returns after the first scrape.
    pub async fn start(processes: Vec<Process>) -> anyhow::Result<Self> {
        let (rules, (all, mut scrapes)) = (Arc::new(rules()?), watch::channel(Vec::new()));
        let mut scraping = JoinSet::new();
        scraping.spawn(async move {
            let mut steps = interval(STEP);
            loop {
                steps.tick().await;
                let each = processes.iter().map(|it| scrape(it.clone(), rules.clone()));
                let scrape = JoinSet::from_iter(each)
                    .join_all()
                    .await
                    .into_iter()
                    .flatten()
                    .collect();
                all.send_modify(|all| all.push(scrape));
            }
        });
        scrapes.changed().await?;
        Ok(Self {
            scrapes,
            began_s: chrono::Utc::now().timestamp() as f64,
            _scraping: scraping,
        })
    }

    /// Checks, after the next scrape, that all these alerts fire and that no other paging alert has ever fired.
    pub async fn fires(&mut self, alerts: &str) -> Done {
        self.scrapes.mark_unchanged();
        self.scrapes.changed().await?;
        let mut scrapes = self.scrapes.borrow().clone();
        let last = scrapes[scrapes.len() - 1].clone();
        scrapes.extend(vec![last; repeats(alerts)?]);
        let names = BTreeSet::from_iter(scrapes.iter().flat_map(Scrape::keys));
        let series = names
            .into_iter()
            .map(|name| json!({"series": name, "values": self.values(name, &scrapes)}));
        let wanted = alerts.replace(' ', "|");
        let firing =
            |labels: &str| format!(r#"last_over_time(ALERTS{{alertstate="firing",{labels}}}[1d])"#);
        let (pages, own) = (
            firing(r#"severity="page""#),
            firing(&format!(r#"alertname=~"{wanted}""#)),
        );
        let samples = alerts
            .split_whitespace()
            .map(|it| json!({"labels": format!(r#"{{alertname="{it}"}}"#), "value": 1}));
        let step = format!("{}s", STEP.as_secs());
        let test = json!({
            "rule_files": [root().join("docs/alerts.yml")],
            "evaluation_interval": step,
            "tests": [{"interval": step, "input_series": Vec::from_iter(series), "promql_expr_test": [{
                "expr": format!("group by (alertname) ({pages} or {own})"),
                "eval_time": format!("{}s", (scrapes.len() - 1) as u64 * STEP.as_secs()),
                "exp_samples": Vec::from_iter(samples),
            }]}],
        });
        let file = tempfile::NamedTempFile::new()?;
        fs::write(&file, test.to_string())?;
        let said = Command::new("promtool")
            .args(["test", "rules"])
            .arg(file.path())
            .output()
            .await?;
        ensure!(
            said.status.success(),
            "{}",
            String::from_utf8_lossy(&[said.stdout, said.stderr].concat())
        );
        Ok(())
    }

    /// Formats a series for promtool. Time and counters start at 0, so the counts of earlier faults are subtracted.
    fn values(&self, series: &str, scrapes: &[Scrape]) -> String {
        let name = series.split('{').next().unwrap_or_default();
        let is_counter = ["_total", "_sum", "_count", "_bucket"]
            .iter()
            .any(|it| name.ends_with(it));
        let mut before = scrapes[0]
            .get(series)
            .copied()
            .filter(|_| is_counter)
            .unwrap_or(0.0);
        let word = |scrape: &Scrape| match scrape.get(series) {
            None => "stale".to_owned(),
            Some(value) if name.ends_with("_timestamp_seconds") => {
                (value - self.began_s).to_string()
            }
            Some(value) => {
                // A counter that has decreased means that the program has restarted.
                before = if *value < before { 0.0 } else { before };
                (value - before).to_string()
            }
        };
        Vec::from_iter(scrapes.iter().map(word)).join(" ")
    }
}

/// Scrapes one program for the series that the alert rules use, adding the target labels of docs/monitoring.md.
async fn scrape(process: Process, rules: Arc<String>) -> Scrape {
    let target = match process.tablet {
        Some(_) => format!(
            r#"job="vt-agent",instance="{}",replica_set="{REPLICA_SET}""#,
            process.name
        ),
        None => format!(r#"job="vt-coordinator",instance="{}""#, process.name),
    };
    let page = async {
        let address = process
            .status_page
            .trim_start_matches("http://")
            .trim_end_matches('/');
        let (mut stream, mut page) = (TcpStream::connect(address).await.ok()?, String::new());
        stream
            .write_all(b"GET /metrics HTTP/1.0\r\n\r\n")
            .await
            .ok()?;
        stream.read_to_string(&mut page).await.ok().map(|_| page)
    };
    let page = timeout(SCRAPE_TIMEOUT, page).await.ok().flatten();
    let sample = |line: &str| {
        let (series, value) = line.rsplit_once(' ')?;
        let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
        let is_named = name.starts_with("vt_") && rules.contains(name);
        Some((
            format!("{name}{{{target},{labels}"),
            value.parse().ok().filter(|_| is_named)?,
        ))
    };
    let up = (format!("up{{{target}}}"), f64::from(page.is_some()));
    page.unwrap_or_default()
        .lines()
        .filter_map(sample)
        .chain([up])
        .collect()
}
