//! The passphrase of backups: typed by the user, or read from a file.

use anyhow::{Context as _, ensure};
use clap::Args;
use std::io::{BufRead as _, IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::process::{Command, Stdio};

#[derive(Debug, Clone, Args)]
pub struct Passphrase {
    /// File that contains the passphrase [default: prompt for it]
    #[arg(long, value_name = "FILE", env = "TRIREME_BACKUP_KEY_FILE")]
    pub key_file: Option<PathBuf>,
}

impl Passphrase {
    /// Reads the passphrase from the key file, or prompts for it. With `new`, it prompts twice, because a backup with a
    /// mistyped passphrase can't be opened.
    ///
    /// # Errors
    /// Fails if the passphrase is empty or missing, the two entries differ, or the file can't be read.
    pub fn read(&self, new: bool) -> anyhow::Result<Vec<u8>> {
        let mut passphrase = match &self.key_file {
            Some(file) => {
                std::fs::read(file).with_context(|| format!("failed to read {}", file.display()))?
            }
            None => {
                let typed = ask("passphrase of the backup: ")?;
                ensure!(!new || ask("once more: ")? == typed, "the passphrases differ");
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
fn ask(question: &str) -> anyhow::Result<String> {
    let stdin = std::io::stdin();
    let hidden = stdin.is_terminal();
    eprint!("{question}");
    std::io::stderr().flush()?;
    let echo = |state: &str| {
        let mut stty = Command::new("stty");
        // `stty` configures the terminal on its standard input, so it must inherit ours.
        stty.arg(state).stdin(Stdio::inherit()).status()
    };
    if hidden {
        echo("-echo").context("failed to turn off terminal echo for the passphrase")?;
    }
    let mut line = String::new();
    let read = stdin.lock().read_line(&mut line);
    if hidden {
        echo("echo").context("failed to restore the terminal")?;
        eprintln!();
    }
    ensure!(
        read? > 0,
        "no passphrase was given; type it, or name a file that contains it with --key-file"
    );
    Ok(line.trim_end_matches(['\n', '\r']).to_owned())
}
