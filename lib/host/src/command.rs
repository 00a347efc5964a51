//! Runs external programs. If one fails, its standard error becomes the error message.

use anyhow::{Context as _, bail};
use std::ffi::OsStr;
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

/// Runs `program` and returns its standard output.
///
/// # Errors
/// Fails if the program can't be started or exits with an error. The message includes its standard error.
pub fn run(program: &str, args: &[&str]) -> anyhow::Result<String> {
    run_with_input(program, args, &[])
}

/// Like [`run`], but writes `input` to the program's standard input.
pub fn run_with_input(program: &str, args: &[&str], input: &[u8]) -> anyhow::Result<String> {
    Ok(String::from_utf8_lossy(&filter(program, args, input)?).into_owned())
}

/// Like [`run_with_input`], for output that isn't text.
pub fn filter(program: &str, args: &[&str], input: &[u8]) -> anyhow::Result<Vec<u8>> {
    let shown = || format!("`{program} {}`", args.join(" "));
    let mut child = Command::new(program)
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("failed to start {}", shown()))?;
    let mut stdin = child
        .stdin
        .take()
        .context("the child process has no standard input")?;
    // The program may fill its output pipe before it has read all its input.
    let mut written = Ok(());
    let output = std::thread::scope(|scope| {
        let written = &mut written;
        scope.spawn(move || *written = stdin.write_all(input));
        child.wait_with_output()
    })
    .with_context(|| format!("failed to run {}", shown()))?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        bail!("{} failed ({}): {}", shown(), output.status, said.trim());
    }
    // Checked last, so that the program's own failure is reported instead of a broken pipe.
    written.with_context(|| format!("failed to write to {}", shown()))?;
    Ok(output.stdout)
}

/// Re-executes this program with further variables, which then also show in `/proc/PID/environ`.
/// Returns only on failure.
pub fn restart_with(variables: impl IntoIterator<Item = (&'static str, impl AsRef<OsStr>)>) -> anyhow::Error {
    let mut arguments = std::env::args_os();
    // An upgrade may have replaced the file. Otherwise its path is better, because it names the process.
    let program = std::env::current_exe().ok().filter(|program| program.exists());
    let mut again = Command::new(program.unwrap_or_else(|| "/proc/self/exe".into()));
    again.arg0(arguments.next().unwrap_or_default());
    anyhow::Error::new(again.args(arguments).envs(variables).exec()).context("failed to re-execute trireme")
}
