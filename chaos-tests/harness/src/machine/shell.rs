//! Shell commands and files on a machine.

use super::Machine;
use crate::host;
use anyhow::{Context as _, ensure};
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::Stdio;

impl Machine {
    /// Runs a script as root, which must succeed. Returns its output.
    pub fn sh(&self, script: &str) -> String {
        self.run("sh", &["-ec", script])
    }

    /// Reads a file as root.
    pub fn read(&self, file: &str) -> String {
        self.run("cat", &[file])
    }

    /// Writes a file as root.
    pub fn write(&self, file: &str, content: impl AsRef<[u8]>) {
        let mut command = self.command("sh", &["-c", r#"cat > "$0""#, file]);
        host::output(command.stdin(host::input(content))).expect("written");
    }

    /// Runs a command as the operator, and prints it with its output.
    ///
    /// # Errors
    /// When the command fails.
    pub fn enter(&self, command: &str) -> anyhow::Result<String> {
        self.enter_with_input(command, "")
    }

    /// Like [`Self::enter`], with `input` on the command's standard input.
    ///
    /// # Errors
    /// When the command fails.
    pub fn enter_with_input(&self, command: &str, input: &str) -> anyhow::Result<String> {
        println!("{}$ {command}", self.name);
        let mut shell = self
            .backend
            .shell(&format!("exec 2>&1; set -eo pipefail; {command}"));
        let mut child = shell.stdin(host::input(input)).stdout(Stdio::piped()).spawn()?;
        let mut output = String::new();
        for line in BufReader::new(child.stdout.take().context("no pipe")?).lines() {
            let line = line?;
            println!("    {line}");
            output.extend([&line, "\n"]);
        }
        let status = child.wait()?;
        ensure!(status.success(), "`{command}` failed on {}: {status}", self.name);
        Ok(output)
    }

    /// Runs a command as the operator, and prints nothing.
    ///
    /// # Errors
    /// When the command fails.
    pub fn query(&self, command: &str) -> anyhow::Result<String> {
        host::output(&mut self.backend.shell(command)).with_context(|| format!("on {}", self.name))
    }

    /// Copies a file from the host, as the operator. On Debian, `name` may be relative to the home directory.
    ///
    /// # Errors
    /// When the file can't be read or written.
    pub fn upload(&self, file: &Path, name: &str) -> anyhow::Result<()> {
        let content =
            std::fs::File::open(file).with_context(|| format!("failed to open {}", file.display()))?;
        host::output(self.backend.shell(&format!("cat > {name}")).stdin(content)).map(drop)
    }
}
