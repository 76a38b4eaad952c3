//! The metrics that agents and coordinators export about their own process, under Prometheus' usual names.

use std::{
    fmt, fs,
    time::{SystemTime, UNIX_EPOCH},
};

use prometheus_client::{
    collector::Collector,
    encoding::DescriptorEncoder,
    metrics::{MetricType, family::Family, gauge::Gauge},
    registry::Registry,
};

/// The unit of times in `/proc`, on every architecture that MySQL runs on.
const TICKS_PER_S: f64 = 100.0;

/// Registers the version and process metrics. `registry` must have no name prefix.
pub fn register(registry: &mut Registry) {
    let build = Family::<[(&str, &str); 1], Gauge>::default();
    let version = [("version", env!("CARGO_PKG_VERSION"))];
    build.get_or_create(&version).set(1);
    registry.register("vt_build_info", "1, with the version of the program", build);
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    registry.register_collector(Box::new(Process {
        started_s: now.unwrap_or_default().as_secs_f64().floor(),
    }));
}

/// Parses the number after `name` on the line that begins with `name`, as in the files of `/proc`.
pub fn number_after(text: &str, name: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_whitespace().next()?.parse().ok()
}

/// Writes one series without labels. A value that is unknown is left out.
pub fn encode_value(
    encoder: &mut DescriptorEncoder<'_>,
    (name, help): (&str, &str),
    kind: MetricType,
    value: Option<f64>,
) -> fmt::Result {
    let Some(value) = value else {
        return Ok(());
    };
    let mut metric = encoder.encode_descriptor(name, help, None, kind)?;
    match kind {
        MetricType::Counter => metric.encode_counter::<[(&str, &str); 0], _, f64>(&value, None),
        _ => metric.encode_gauge(&value),
    }
}

#[derive(Debug)]
struct Process {
    started_s: f64,
}

/// Reads the CPU time from `/proc/self/stat`. The program name is in parentheses, and may contain spaces.
fn cpu_seconds(stat: &str) -> Option<f64> {
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let mut ticks = || fields.next()?.parse::<f64>().ok();
    Some((ticks()? + ticks()?) / TICKS_PER_S)
}

impl Collector for Process {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let text = |name| fs::read_to_string(format!("/proc/self/{name}")).unwrap_or_default();
        let number = |file, name| number_after(&text(file), name).map(|it| it as f64);
        let files = fs::read_dir("/proc/self/fd").map(|it| it.count() as f64);
        let cpu = ("process_cpu_seconds", "User and system CPU time");
        encode_value(
            &mut encoder,
            cpu,
            MetricType::Counter,
            cpu_seconds(&text("stat")),
        )?;
        for (name, help, value) in [
            (
                "process_start_time_seconds",
                "When the process started (unix time)",
                Some(self.started_s),
            ),
            (
                "process_resident_memory_bytes",
                "Resident memory",
                number("status", "VmRSS:").map(|it| it * 1024.0),
            ),
            ("process_open_fds", "Open file descriptors", files.ok()),
            (
                "process_max_fds",
                "The limit of open file descriptors",
                number("limits", "Max open files"),
            ),
        ] {
            encode_value(&mut encoder, (name, help), MetricType::Gauge, value)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_from_the_files_of_proc() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 100 0 0 0 150 25 9 9 20 0";
        assert_eq!(cpu_seconds(stat), Some(1.75));
        let limits = "Max open files 1024 4096 files\nMax processes unlimited";
        assert_eq!(number_after(limits, "Max open files"), Some(1024));
        assert_eq!(number_after(limits, "Max processes"), None);
    }
}
