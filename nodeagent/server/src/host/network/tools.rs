//! Runs network tools such as `ip`, `nft` and `iptables`.

use nodeagent_core::Links;
use std::io;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::time::timeout;

/// A tool that runs longer than this is considered hung, and is killed.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The exit status and output of a tool.
pub(super) struct Outcome {
    program: String,
    pub success: bool,
    pub output: String,
    errors: String,
}

impl Outcome {
    /// Returns the tool's output, or an error with its first line of stderr if it failed.
    pub fn checked(self) -> io::Result<String> {
        if self.success {
            return Ok(self.output);
        }
        let text = self.errors.lines().next().unwrap_or("failed without a message");
        Err(io::Error::other(format!("{}: {text}", self.program)))
    }

    /// Returns the failed commands of a batch: their line numbers, counted from 1, and their error messages.
    pub fn rejections(&self) -> Vec<(usize, String)> {
        let (mut found, mut reason) = (Vec::new(), String::new());
        for line in self.errors.lines() {
            match line.strip_prefix("Command failed -:") {
                Some(number) => {
                    let text = std::mem::take(&mut reason);
                    found.push((number.trim().parse().unwrap_or(0), text));
                }
                None => line.clone_into(&mut reason),
            }
        }
        found
    }
}

/// Runs a command whose words are separated by spaces. A program that isn't installed gives `NotFound`.
pub(super) async fn run(command: &str, input: &str) -> io::Result<Outcome> {
    let mut words = command.split(' ');
    let program = words.next().unwrap_or_default();
    run_command(Command::new(program).args(words), input).await
}

/// Like [`run`], for a command that has been prepared.
pub(super) async fn run_command(command: &mut Command, input: &str) -> io::Result<Outcome> {
    let program = command.as_std().get_program().to_string_lossy().into_owned();
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| io::Error::new(error.kind(), format!("failed to start {program}: {error}")))?;
    let stdin = child.stdin.take();
    let write = async {
        if let Some(mut stdin) = stdin {
            // The program may end early. Its own error message is more useful.
            let _ = stdin.write_all(input.as_bytes()).await;
        }
    };
    let ended = timeout(TIMEOUT, async { tokio::join!(child.wait_with_output(), write).0 }).await;
    let output =
        ended.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, format!("{program} timed out")))??;
    Ok(Outcome {
        program,
        success: output.status.success(),
        output: String::from_utf8_lossy(&output.stdout).into_owned(),
        errors: String::from_utf8_lossy(&output.stderr).into_owned(),
    })
}

/// The output of a command that must succeed.
pub(super) async fn read(command: &str) -> io::Result<String> {
    run(command, "").await?.checked()
}

/// Runs a batch of `ip` or `bridge` commands. A failing command doesn't stop the others.
pub(super) async fn batch(program: &str, commands: &[String]) -> io::Result<()> {
    if !commands.is_empty() {
        let input = commands.join("\n") + "\n";
        run(&format!("{program} -force -batch -"), &input)
            .await?
            .checked()?;
    }
    Ok(())
}

pub(super) async fn links() -> io::Result<Links> {
    Ok(serde_json::from_str(&read("ip -json address show").await?)?)
}

#[cfg(test)]
mod tests {
    use super::Outcome;

    #[test]
    fn each_refusal_has_its_reason() {
        let outcome = Outcome {
            program: String::new(),
            success: false,
            output: String::new(),
            errors: "Error: Nexthop has invalid gateway.\nCommand failed -:2\nRTNETLINK answers: File exists\nCommand failed -:5\n".to_owned(),
        };
        let expected = [
            (2, "Error: Nexthop has invalid gateway.".to_owned()),
            (5, "RTNETLINK answers: File exists".to_owned()),
        ];
        assert_eq!(outcome.rejections(), expected);
    }
}
