//! Generates completion scripts and manual pages from the command-line definition, and systemd
//! units for packages.

#[cfg(test)]
pub mod documentation;

use anyhow::Context as _;
use clap::Subcommand;
use clap_complete::Shell;
use std::path::{Path, PathBuf};
use trireme_config::machine::{self, Part};
use trireme_local::cli::Format;
use trireme_machines::systemd;

/// Where `init` and `join` write configuration files by default.
const KEYS: &str = "/etc/trireme";

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Print a completion script for a shell
    Completion {
        /// Shell that will load the script
        shell: Shell,
    },
    /// Write the manual pages to a directory
    Man {
        /// Directory for the pages; it is created if it doesn't exist
        directory: PathBuf,
    },
    /// Print the version of this program and of the Kubernetes API that it implements
    Version(Format),
    /// Print a systemd unit, for packages
    #[command(hide = true)]
    Unit {
        part: Part,
        /// Where the program is installed
        #[arg(long)]
        program: PathBuf,
    },
}

/// Runs the command. `cli` is the definition of the whole command line.
pub fn run(command: &Command, cli: &clap::Command) -> anyhow::Result<()> {
    match command {
        Command::Completion { shell } => {
            print!("{}", String::from_utf8_lossy(&completion(*shell, cli)));
            Ok(())
        }
        Command::Version(format) => crate::version::print(format.output),
        Command::Unit { part, program } => {
            let config = machine::config(Path::new(KEYS), *part);
            print!("{}", systemd::unit(*part, program, &config));
            Ok(())
        }
        Command::Man { directory } => {
            let written = std::fs::create_dir_all(directory)
                .and_then(|()| clap_mangen::generate_to(cli.clone(), directory));
            written.with_context(|| format!("failed to write manual pages to {}", directory.display()))
        }
    }
}

fn completion(shell: Shell, cli: &clap::Command) -> Vec<u8> {
    // The scripts would offer hidden commands and the hidden `-p`, and clap can't remove either.
    let mut offered = clap::Command::new("trireme")
        .version(crate::version::VERSION)
        .propagate_version(true)
        .subcommands(cli.get_subcommands().filter(|command| !command.is_hide_set()));
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut offered, "trireme", &mut script);
    script
}

#[cfg(test)]
mod tests {
    use super::{Command, completion, run};
    use crate::cli;
    use clap_complete::Shell;
    use std::process::Command as Process;

    #[test]
    fn bash_completes_commands_and_flags() {
        let directory = tempfile::tempdir().expect("a directory");
        let script = directory.path().join("trireme");
        std::fs::write(&script, completion(Shell::Bash, &cli::tree())).expect("written");
        // Bash passes the command, the word to complete, and the previous word.
        let complete = |words: &[&str]| {
            let last = words.len() - 1;
            let before = words.len() - 2;
            let program = format!(
                "source {}; COMP_WORDS=({}); COMP_CWORD={last}; _trireme trireme {} {}; echo \"${{COMPREPLY[@]}}\"",
                script.display(),
                words.join(" "),
                words[last],
                words[before],
            );
            let output = Process::new("bash")
                .args(["--norc", "-c", &program])
                .output()
                .expect("bash");
            String::from_utf8_lossy(&output.stdout).trim().to_owned()
        };
        assert_eq!(complete(&["trireme", "fau"]), "fault");
        assert_eq!(complete(&["trireme", "backup", "res"]), "restore");
        assert_eq!(complete(&["trireme", "res"]), "");
        assert_eq!(complete(&["trireme", "up", "--topo"]), "--topology");
    }

    #[test]
    fn every_command_has_a_manual_page() {
        let directory = tempfile::tempdir().expect("a directory");
        run(
            &Command::Man {
                directory: directory.path().to_owned(),
            },
            &cli::tree(),
        )
        .expect("written");
        for (page, flag) in [("trireme-up.1", "topology"), ("trireme-backup-save.1", "key")] {
            let text = std::fs::read_to_string(directory.path().join(page)).expect(page);
            assert!(text.contains(flag), "{page}: {text}");
        }
    }
}
