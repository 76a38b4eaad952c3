//! Mount, network and PID namespaces that isolate a run. They end with the run, together with everything in them.

use std::{
    io,
    os::unix::process::ExitStatusExt,
    path::Path,
    process::{Command, ExitStatus, Stdio},
    thread,
};

use anyhow::{Context, bail, ensure};

use super::shell::{self, run};

/// The init process of the PID namespace. It reaps orphans, so that no zombies remain, and exits with the program.
const INIT: &str = r#"exec 3<&0; "$@" <&3 3<&- & wait $!"#;

/// Returns an error if this process is not root, or if required programs are missing.
pub fn check_machine() -> anyhow::Result<()> {
    ensure!(
        nix::unistd::geteuid().is_root(),
        "it needs root: it makes network namespaces and mounts filesystems, in namespaces of its own"
    );
    let missing = shell::missing_packages().join(" ");
    ensure!(
        missing.is_empty(),
        "it needs programs that are not here: install {missing}"
    );
    Ok(())
}

/// Runs a program in new mount, network and PID namespaces. Their processes end with it, and it ends with this process.
pub fn enter(program: &Path, arguments: &[String]) -> anyhow::Result<ExitStatus> {
    let mut child = Command::new("unshare")
        .args(["--mount", "--propagation", "private", "--net"])
        .args(["--pid", "--mount-proc", "--fork", "--kill-child", "--"])
        .args(["sh", "-c", INIT, "sh"])
        .arg(program)
        .args(arguments)
        // This pipe closes when this process exits, which makes the program inside exit too.
        .stdin(Stdio::piped())
        .spawn()
        .context("run unshare")?;
    // Take stdin out first, because `wait` would close it.
    let stdin = child.stdin.take();
    let status = child.wait()?;
    drop(stdin);
    if let Some(signal) = status.signal() {
        bail!("what ran inside was ended by signal {signal}");
    }
    Ok(status)
}

/// Exits this process when its standard input is closed.
pub fn end_with_stdin() {
    thread::spawn(|| {
        drop(io::copy(&mut io::stdin(), &mut io::sink()));
        std::process::exit(3);
    });
}

/// Mounts a tmpfs on /run, so that the machine's named network namespaces are hidden and none of ours remain. Needs a
/// private mount namespace.
pub fn hide_names() -> anyhow::Result<()> {
    run("mount -t tmpfs bed /run").context("mount in a namespace of its own")
}
