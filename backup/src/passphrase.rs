//! The passphrase of backups: typed by the user, or read from a file.

use anyhow::{Context as _, ensure};
use clap::Args;
use rustix::process::{Signal, getpid, kill_process};
use std::io::{IsTerminal as _, Read as _};
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// The character that Ctrl-C types.
const INTERRUPT: u8 = 3;

#[derive(Debug, Clone, Args)]
pub struct Passphrase {
    /// File that contains the passphrase [default: prompt for it]
    #[arg(long, value_name = "FILE", env = "TRIREME_BACKUP_KEY_FILE")]
    pub key_file: Option<PathBuf>,
}

impl Passphrase {
    /// Reads the passphrase from the key file, or prompts for it.
    /// With `new`, it prompts twice, because a backup with a mistyped passphrase can't be opened.
    ///
    /// # Errors
    /// Fails if the passphrase is empty or missing, the two entries differ, or the file can't be read.
    pub fn read(&self, new: bool) -> anyhow::Result<Vec<u8>> {
        let mut passphrase = match &self.key_file {
            Some(file) => {
                std::fs::read(file).with_context(|| format!("failed to read {}", file.display()))?
            }
            None => {
                let typed = prompt("passphrase of the backup: ")?;
                ensure!(!new || prompt("once more: ")? == typed, "the passphrases differ");
                typed.into_bytes()
            }
        };
        // Editors end files with a line break, which isn't part of the passphrase.
        while passphrase
            .last()
            .is_some_and(|byte| matches!(byte, b'\n' | b'\r'))
        {
            passphrase.pop();
        }
        ensure!(!passphrase.is_empty(), "the passphrase is empty");
        Ok(passphrase)
    }
}

/// Prompts for a line with terminal echo turned off.
fn prompt(question: &str) -> anyhow::Result<String> {
    let stdin = std::io::stdin();
    let saved = stdin.is_terminal().then(|| stty(&["-g"])).transpose()?;
    if saved.is_some() {
        // Ctrl-C ends the line instead of the process, so that the terminal can be restored first.
        stty(&["-echo", "-isig", "eol", "^C"])?;
    }
    eprint!("{question}");
    let mut line = Vec::new();
    let mut read = Ok(());
    for byte in stdin.lock().bytes() {
        read = byte.map(|byte| line.push(byte));
        if read.is_err() || line.ends_with(b"\n") || saved.is_some() && line.ends_with(&[INTERRUPT]) {
            break;
        }
    }
    if let Some(saved) = saved {
        stty(&[saved.trim()])?;
        eprintln!();
        if line.ends_with(&[INTERRUPT]) {
            kill_process(getpid(), Signal::INT)?;
            anyhow::bail!("interrupted");
        }
    }
    read?;
    ensure!(
        !line.is_empty(),
        "no passphrase was given; type it, or name a file that contains it with --key-file"
    );
    Ok(String::from_utf8(line)?.trim_end_matches(['\n', '\r']).to_owned())
}

fn stty(arguments: &[&str]) -> anyhow::Result<String> {
    // `stty` configures the terminal on its standard input, so it must inherit ours.
    let output = Command::new("stty")
        .args(arguments)
        .stdin(Stdio::inherit())
        .output();
    let output = output.context("failed to start stty, which hides the passphrase")?;
    ensure!(
        output.status.success(),
        "failed to configure the terminal for the passphrase"
    );
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
