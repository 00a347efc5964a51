//! Units for systemd.

use super::machine::{Folders, Part, config};
use super::processes::LAST_LINES;
use crate::command;
use crate::roles::REMOVED;
use anyhow::Context as _;
use std::path::{Path, PathBuf};

const UNITS: &str = "/etc/systemd/system";

/// Whether systemd manages this machine (`sd_booted`).
pub fn is_running() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

/// Writes the units of these parts, and starts them now and at each boot. Doesn't wait for them.
///
/// # Errors
/// When a unit can't be written, or systemd refuses it.
pub fn start(folders: &Folders, parts: &[Part]) -> anyhow::Result<()> {
    let program = std::env::current_exe().context("finding this program")?;
    for part in parts {
        let text = unit(*part, &program, &folders.config(*part));
        crate::files::write(&file(*part), text.as_bytes(), crate::files::PUBLIC)?;
    }
    command::run("systemctl", &["daemon-reload"])?;
    for part in parts {
        command::run("systemctl", &["enable", &part.unit()])?;
        command::run("systemctl", &["restart", "--no-block", &part.unit()])?;
    }
    Ok(())
}

/// Stops the part, until it is started or the machine boots.
///
/// # Errors
/// When systemd refuses.
pub fn stop(part: Part) -> anyhow::Result<()> {
    command::run("systemctl", &["stop", &part.unit()]).map(drop)
}

/// Restarts the part, even after systemd has given up on it. Doesn't wait for it.
///
/// # Errors
/// When systemd refuses.
pub fn restart(part: Part) -> anyhow::Result<()> {
    // This fails for a unit that isn't loaded, which has nothing to reset.
    let _not_loaded = command::run("systemctl", &["reset-failed", &part.unit()]);
    command::run("systemctl", &["restart", "--no-block", &part.unit()]).map(drop)
}

/// The program of the part's unit, if systemd runs the part with this folder of keys.
pub fn program(pki: &Path, part: Part) -> Option<PathBuf> {
    let unit = std::fs::read_to_string(file(part))
        .ok()
        .filter(|_| is_running())?;
    let arguments = format!(" {} --config {}", part.role(), config(pki, part).display());
    let command = unit.lines().find_map(|line| line.strip_prefix("ExecStart="))?;
    command.strip_suffix(&arguments).map(PathBuf::from)
}

/// The process of the part's unit, if systemd runs the part with this folder of keys.
pub fn main_pid(pki: &Path, part: Part) -> Option<i32> {
    program(pki, part)?;
    let shown = command::run(
        "systemctl",
        &["show", "--property=MainPID", "--value", &part.unit()],
    );
    shown.ok()?.trim().parse().ok().filter(|pid| *pid != 0)
}

/// The end of the part's journal.
pub fn last_words(part: Part) -> Option<String> {
    let (unit, lines) = (part.unit(), LAST_LINES.to_string());
    let flags = [
        "--unit",
        &unit,
        "--lines",
        &lines,
        "--output",
        "cat",
        "--no-pager",
    ];
    command::run("journalctl", &flags).ok()
}

/// Stops the part and removes its unit; one that isn't there is fine.
///
/// # Errors
/// When systemd refuses.
pub fn remove(part: Part) -> anyhow::Result<()> {
    let file = file(part);
    if !file.exists() {
        return Ok(());
    }
    command::run("systemctl", &["disable", "--now", &part.unit()])?;
    std::fs::remove_file(&file).with_context(|| format!("removing {}", file.display()))?;
    command::run("systemctl", &["daemon-reload"]).map(drop)
}

fn file(part: Part) -> PathBuf {
    Path::new(UNITS).join(part.unit())
}

/// The text of a unit.
pub fn unit(part: Part, program: &Path, config: &Path) -> String {
    let (role, program, config) = (part.role(), program.display(), config.display());
    let (what, special) = match part {
        Part::Server => ("Trireme server", format!("RestartPreventExitStatus={REMOVED}\n")),
        // Pods are children of the agent. They keep running without it, and the next agent finds them.
        Part::Agent => (
            "Trireme node agent",
            "KillMode=process\nDelegate=yes\n".to_owned(),
        ),
    };
    format!(
        "[Unit]\n\
         Description={what}\n\
         Wants=network-online.target\n\
         After=network-online.target\n\
         \n\
         [Service]\n\
         Type=notify\n\
         ExecStart={program} {role} --config {config}\n\
         Restart=always\n\
         RestartSec=2\n\
         TimeoutStartSec=infinity\n\
         TimeoutStopSec=60\n\
         LimitNOFILE=1048576\n\
         LimitNPROC=infinity\n\
         TasksMax=infinity\n\
         {special}\
         \n\
         [Install]\n\
         WantedBy=multi-user.target\n"
    )
}

#[cfg(test)]
mod tests {
    use super::{Part, unit};
    use std::path::Path;
    use std::process::Command;

    #[test]
    fn systemd_understands_the_units() {
        let folder = tempfile::tempdir().expect("a folder");
        for part in [Part::Server, Part::Agent] {
            let file = folder.path().join(part.unit());
            let text = unit(part, Path::new("/bin/true"), Path::new("/etc/trireme/x.yaml"));
            std::fs::write(&file, text).expect("written");
            let output = Command::new("systemd-analyze")
                .arg("verify")
                .arg(&file)
                .output()
                .expect("systemd-analyze");
            let said = String::from_utf8_lossy(&output.stderr);
            let ours: Vec<&str> = said.lines().filter(|line| line.contains("trireme")).collect();
            assert!(output.status.success() && ours.is_empty(), "{said}");
        }
    }
}
