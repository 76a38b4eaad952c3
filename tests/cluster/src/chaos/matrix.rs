//! Runs the fault scenarios in turn on one test cluster until one fails, and reports the results as a table and JSON.

use std::{
    fs::{self, File},
    io::Write,
    path::Path,
    time::Instant,
};

use serde::{Deserialize, Serialize};

use super::{
    play::{self, LOADED_FACTOR, PlayResult},
    row::{self, Row},
    rows::{ALL, KNOWN, OUT},
    testbed::Testbed,
};

/// The result of one scenario.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ScenarioResult {
    pub number: String,
    pub name: String,
    pub expected: String,
    pub trials: usize,
    pub gap_ms: u64,
    pub gap_healing_ms: u64,
    pub bound_ms: Option<u64>,
    pub whole_ms: u64,
    pub acknowledged: usize,
    pub unknown: usize,
    pub wrong: Vec<String>,
    pub late: Vec<String>,
    /// The longest write outage of the first attempt, if the scenario was repeated for missing a time limit.
    pub first_gap_ms: Option<u64>,
    pub seconds: u64,
}

impl ScenarioResult {
    fn of(row: &Row) -> Self {
        Self {
            number: row.number.to_owned(),
            name: row.name.to_owned(),
            expected: row.expected.to_owned(),
            bound_ms: row.gap_ms,
            ..Self::default()
        }
    }

    /// The result for a scenario that could not be run.
    pub fn not_played(row: &Row, why: &str) -> Self {
        Self {
            wrong: vec![why.to_owned()],
            ..Self::of(row)
        }
    }

    fn add(&mut self, outcome: &PlayResult) {
        let ms = |it: std::time::Duration| u64::try_from(it.as_millis()).unwrap_or(u64::MAX);
        self.trials += 1;
        self.gap_ms = self.gap_ms.max(ms(outcome.gap));
        self.gap_healing_ms = self.gap_healing_ms.max(ms(outcome.gap_healing));
        self.whole_ms = self.whole_ms.max(ms(outcome.whole));
        self.acknowledged += outcome.acknowledged;
        self.unknown += outcome.unknown;
        self.wrong.extend_from_slice(&outcome.wrong);
        self.late.extend_from_slice(&outcome.late);
    }

    fn known(&self) -> Option<&'static str> {
        let mut known = KNOWN.iter().filter(|(number, _)| *number == self.number);
        known.next().map(|(_, why)| *why)
    }

    /// Combines this result with that of a second attempt, made because the first only exceeded a time limit.
    pub fn again(self, second: Self) -> Self {
        Self {
            first_gap_ms: Some(self.gap_ms),
            acknowledged: self.acknowledged + second.acknowledged,
            unknown: self.unknown + second.unknown,
            seconds: self.seconds + second.seconds,
            ..second
        }
    }

    pub fn is_only_late(&self) -> bool {
        !self.is_good() && self.wrong.is_empty()
    }

    /// Whether the scenario passed, or is a known failure.
    pub fn is_good(&self) -> bool {
        self.is_right() || self.known().is_some()
    }

    fn is_right(&self) -> bool {
        self.wrong.is_empty() && self.late.is_empty()
    }

    /// Whether the scenario exceeded its write outage limit, but passed within the tolerance for a busy machine.
    fn is_tolerated(&self) -> bool {
        self.is_right() && self.bound_ms.is_some_and(|bound| self.gap_ms > bound)
    }

    fn verdict(&self) -> String {
        let word = if self.is_tolerated() { "late" } else { "holds" };
        match (self.is_right(), self.known()) {
            (true, None) => match self.first_gap_ms {
                Some(first) => format!("{word}; {first} ms the first time"),
                None => word.to_owned(),
            },
            (true, Some(_)) => "holds, though known to fail".to_owned(),
            (false, Some(why)) => format!("known to fail: {why}"),
            (false, None) if self.wrong.is_empty() => "TOO LATE".to_owned(),
            (false, None) => "FAILED".to_owned(),
        }
    }
}

/// The scenarios that these numbers, names or subjects select; all if none are given.
pub fn chosen(words: &[String]) -> anyhow::Result<Vec<&'static Row>> {
    let all = row::all();
    let is_called = |row: &Row, word: &str| {
        let has_it = |rows: &[Row]| rows.iter().any(|it| it.number == row.number);
        row.is_called(word)
            || ALL
                .iter()
                .any(|(subject, rows)| *subject == word && has_it(rows))
    };
    for word in words {
        let out = OUT.iter().find(|(number, _)| number == word);
        if let Some((number, why)) = out {
            anyhow::bail!("scenario {number} is not played: {why}");
        }
        let is_known = all.iter().any(|row| is_called(row, word));
        anyhow::ensure!(is_known, "there is no row {word}: see chaos matrix --list");
    }
    let is_chosen = |row: &&Row| words.is_empty() || words.iter().any(|it| is_called(row, it));
    Ok(all.into_iter().filter(is_chosen).collect())
}

/// Runs scenarios, and appends each result to `file`. Stops after one that fails or leaves the test cluster unusable.
/// Returns whether all were run.
pub async fn run(bed: &mut Testbed, rows: &[&Row], file: &Path) -> anyhow::Result<bool> {
    for row in rows {
        let (line, is_bed_lost) = play_row(bed, row).await;
        append(file, &line)?;
        if is_bed_lost || !line.wrong.is_empty() {
            return Ok(false);
        }
        if row.spoils_bed {
            break;
        }
    }
    Ok(true)
}

async fn play_row(bed: &mut Testbed, row: &Row) -> (ScenarioResult, bool) {
    let began = Instant::now();
    let mut line = ScenarioResult::of(row);
    let mut is_bed_lost = false;
    let swept: &[u64] = if row.swept.is_empty() {
        &[0]
    } else {
        row.swept
    };
    for swept_ms in swept {
        if !row.swept.is_empty()
            && let Err(error) = bed.forget_ends().await
        {
            line.wrong.push(format!("{error:#}"));
            is_bed_lost = true;
            break;
        }
        let outcome = play::play(bed, row, *swept_ms).await;
        tell(row, *swept_ms, &outcome);
        line.add(&outcome);
        is_bed_lost = outcome.is_bed_lost;
        if !outcome.wrong.is_empty() {
            break;
        }
    }
    line.seconds = began.elapsed().as_secs();
    (line, is_bed_lost)
}

fn tell(row: &Row, swept_ms: u64, outcome: &PlayResult) {
    let at = if row.swept.is_empty() {
        String::new()
    } else {
        format!(" after {swept_ms} ms")
    };
    println!(
        "{} {}{at}: gap {} ms, then {} ms, whole after {} ms, {} acknowledged, {} unknown",
        row.number,
        row.name,
        outcome.gap.as_millis(),
        outcome.gap_healing.as_millis(),
        outcome.whole.as_millis(),
        outcome.acknowledged,
        outcome.unknown,
    );
    play::tell_trouble(outcome);
}

/// Appends a result at once, so that it survives a later failure.
pub fn append(file: &Path, line: &impl Serialize) -> anyhow::Result<()> {
    let mut file = File::options().create(true).append(true).open(file)?;
    writeln!(file, "{}", serde_json::to_string(line)?)?;
    Ok(())
}

/// Reads the appended results; empty if the file does not exist.
pub fn lines<T: serde::de::DeserializeOwned>(file: &Path) -> anyhow::Result<Vec<T>> {
    let text = fs::read_to_string(file).unwrap_or_default();
    let lines = text.lines().map(serde_json::from_str);
    Ok(lines.collect::<Result<_, _>>()?)
}

/// Formats all results as a Markdown table.
pub fn table(lines: &[ScenarioResult]) -> String {
    let mut text = "| row | what | must hold | longest gap / bound | whole | unknown | verdict |\n|---|---|---|---|---|---|---|\n".to_owned();
    for line in lines {
        let bound = match line.bound_ms {
            Some(bound_ms) => format!("{} / {bound_ms} ms", line.gap_ms),
            None => format!("{} ms", line.gap_ms),
        };
        let trials = match line.trials {
            0 | 1 => String::new(),
            trials => format!(" ({trials} times)"),
        };
        text.push_str(&format!(
            "| {} | {}{trials} | {} | {bound} | {} ms | {} | {} |\n",
            line.number,
            line.name,
            line.expected,
            line.whole_ms,
            line.unknown,
            line.verdict()
        ));
    }
    text
}

/// The summary line that is printed at the end of a run.
pub fn summary(lines: &[ScenarioResult]) -> String {
    let count = |is: fn(&ScenarioResult) -> bool| lines.iter().filter(|it| is(it)).count();
    let known = count(|it| !it.is_right() && it.known().is_some());
    let late = count(ScenarioResult::is_only_late);
    let failed = count(|it| !it.is_good()) - late;
    let tolerated = count(ScenarioResult::is_tolerated);
    let acknowledged: usize = lines.iter().map(|it| it.acknowledged).sum();
    format!(
        "{} rows: {} hold, {tolerated} late, {known} known to fail, {late} too late (twice more than {LOADED_FACTOR} x their bound), {failed} failed; \
         {acknowledged} acknowledged writes; {} scenarios are not played",
        lines.len(),
        count(ScenarioResult::is_right) - tolerated,
        OUT.len(),
    )
}

/// Lists all scenarios, including those that cannot be run.
pub fn list() -> String {
    let mut text = String::new();
    for row in row::all() {
        let bound = row.gap_ms.map_or("-".to_owned(), |it| format!("{it} ms"));
        text.push_str(&format!(
            "{:>4}  {:<42} {:>8}  {}\n",
            row.number, row.name, bound, row.expected
        ));
    }
    for (number, why) in OUT {
        text.push_str(&format!("{number:>4}  not played: {why}\n"));
    }
    for (number, why) in KNOWN {
        text.push_str(&format!("{number:>4}  known to fail: {why}\n"));
    }
    text
}
