//! Asks the user before a command writes.

use anyhow::ensure;
use std::io::{self, IsTerminal as _, Write as _};

/// Fails unless the user answers `question` with yes.
pub fn confirm(question: &str) -> anyhow::Result<()> {
    ensure!(
        io::stdin().is_terminal(),
        "nothing was written, because there is no terminal to ask on; add --yes"
    );
    eprint!("{question} [y/N] ");
    io::stderr().flush()?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    ensure!(
        matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"),
        "nothing was written"
    );
    Ok(())
}
