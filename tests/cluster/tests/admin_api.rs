//! Runs the `grpcurl` examples of docs/reference/admin-api.md against a real cluster, and compares their output with the page.

use std::{env, fs, path::Path, process::Stdio};

use anyhow::{Context, ensure};
use tokio::{process::Command, time::timeout};
use vt_kit::root;
use vt_tests::cluster::local::{LocalCluster, PATIENCE, Shape, bin_dir};

/// The coordinator address used in the manual's examples. The test replaces it with that of its own cluster.
const DEFAULT_ADDRESS: &str = "127.0.0.1:15100";
/// Printed after each command, to separate their outputs.
const SEPARATOR: &str = "--- end of command ---";

/// A command from the manual's page on the admin API, and the lines that it must print.
struct Example<'a> {
    command: &'a str,
    output: Vec<&'a str>,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=clusters"]
async fn the_grpcurl_examples_print_what_the_manual_says() -> anyhow::Result<()> {
    let mut install = Command::new(root().join("tests/scripts/install-grpcurl"));
    let installed = install.output().await?;
    let complaint = String::from_utf8_lossy(&installed.stderr);
    ensure!(installed.status.success(), "{complaint}");
    let printed = String::from_utf8(installed.stdout)?;
    let grpcurl = printed.lines().last().context("the path of grpcurl")?;

    let cluster = LocalCluster::up(Shape::OneSet).await?;
    let result = run_examples(&cluster, Path::new(grpcurl)).await;
    if let Err(error) = &result {
        cluster.show_failure(error).await;
    }
    result
}

async fn run_examples(cluster: &LocalCluster, grpcurl: &Path) -> anyhow::Result<()> {
    let page = fs::read_to_string(root().join("docs/reference/admin-api.md"))?;
    let examples = examples(&page)?;
    let overview = cluster.overview().await?;
    let coordinator = overview.coordinators().next().context("a coordinator")?;

    let mut script = "exec 2>&1\n".to_owned();
    for example in &examples {
        script += &example
            .command
            .replace(DEFAULT_ADDRESS, &coordinator.serves);
        script += &format!("\necho '{SEPARATOR}'\n");
    }
    let grpcurl_dir = grpcurl.parent().context("the folder of grpcurl")?;
    let mut path = vec![bin_dir()?, grpcurl_dir.to_owned()];
    path.extend(env::split_paths(&env::var_os("PATH").unwrap_or_default()));
    let running = Command::new("bash")
        .args(["-c", &script])
        .env("PATH", env::join_paths(path)?)
        .env("VT_LOCAL_DIR", cluster.dir())
        .current_dir(cluster.dir())
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let finished = timeout(PATIENCE, running).await;
    let printed = String::from_utf8(finished.context("the examples timed out")??.stdout)?;

    let separator = format!("{SEPARATOR}\n");
    let outputs = Vec::from_iter(printed.split_terminator(&separator));
    ensure!(
        outputs.len() == examples.len(),
        "the shell ended early:\n{printed}"
    );
    for (example, output) in examples.iter().zip(outputs) {
        let mut pairs = example.output.iter().zip(output.lines());
        ensure!(
            example.output.len() == output.lines().count()
                && pairs.all(|(pattern, line)| matches(pattern, line)),
            "$ {}\nprinted:\n{output}\nbut docs/reference/admin-api.md says:\n{}",
            example.command,
            example.output.join("\n")
        );
    }
    Ok(())
}

/// In the page's `console` blocks, a line that begins with `$ ` is a command, and the lines after it are its output.
fn examples(page: &str) -> anyhow::Result<Vec<Example<'_>>> {
    let mut examples: Vec<Example<'_>> = Vec::new();
    for block in page.split("```console\n").skip(1) {
        for line in block.lines().take_while(|line| *line != "```") {
            if let Some(command) = line.strip_prefix("$ ") {
                let output = Vec::new();
                examples.push(Example { command, output });
            } else {
                let last = examples.last_mut().context("output without a command")?;
                last.output.push(line);
            }
        }
    }
    let commands = page.lines().filter(|it| it.trim_start().starts_with("$ "));
    ensure!(
        !examples.is_empty() && examples.len() == commands.count(),
        "the page must have commands, and all of them in `console` blocks"
    );
    Ok(examples)
}

/// Whether the line equals the pattern, in which `...` stands for any text.
fn matches(pattern: &str, line: &str) -> bool {
    let Some((start, rest)) = pattern.split_once("...") else {
        return pattern == line;
    };
    line.strip_prefix(start).is_some_and(|line| {
        (0..=line.len()).any(|at| line.get(at..).is_some_and(|end| matches(rest, end)))
    })
}
