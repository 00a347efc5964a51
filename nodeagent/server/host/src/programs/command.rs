//! Runs a program and collects its output.

use std::io;
use std::process::Stdio;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

/// The exit status and output of a program.
pub struct Outcome {
    pub program: String,
    pub success: bool,
    /// The exit code, unless a signal has ended the program.
    pub code: Option<i32>,
    pub output: String,
    pub errors: String,
}

impl Outcome {
    /// Returns the program's output, or an error with its first line of stderr if it failed.
    pub fn checked(self) -> io::Result<String> {
        if self.success {
            return Ok(self.output);
        }
        let text = self.errors.lines().next().unwrap_or("failed without a message");
        Err(io::Error::other(format!("{}: {text}", self.program)))
    }
}

/// Runs `command` with `input` as its standard input. Dropping the future kills it.
/// A program that isn't installed gives `NotFound`.
pub async fn run(command: &mut Command, input: &[u8]) -> io::Result<Outcome> {
    let program = command.as_std().get_program().to_string_lossy().into_owned();
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| super::start_error(&program, &error))?;
    let stdin = child.stdin.take();
    let write = async {
        if let Some(mut stdin) = stdin {
            // Ignore a write error: it means that the program has exited early, and the program's
            // own error is more useful.
            let _ = stdin.write_all(input).await;
        }
    };
    let output = tokio::join!(child.wait_with_output(), write).0?;
    Ok(Outcome {
        program,
        success: output.status.success(),
        code: output.status.code(),
        output: String::from_utf8_lossy(&output.stdout).into_owned(),
        errors: String::from_utf8_lossy(&output.stderr).into_owned(),
    })
}
