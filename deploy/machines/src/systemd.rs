//! Writes and controls the systemd units of the server and the agent.

use anyhow::Context as _;
use sha2::{Digest as _, Sha256};
use std::path::{Path, PathBuf};
use trireme_config::machine::{Directories, Part, config};
use trireme_host::command;
use trireme_roles::member::REMOVED;

/// Number of log lines to show with an error.
pub const LAST_LINES: usize = 20;
const UNITS: &str = "/etc/systemd/system";
/// The start of a unit file's first line. A digest of the remaining lines follows it, so that manual edits
/// can be detected.
const HEAD: &str = "# Written by trireme; change it with `systemctl edit`. ";

/// Whether systemd manages this machine (`sd_booted`).
pub fn is_running() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

/// Writes and enables the unit of the server or the agent. An edited unit file is set aside.
/// Returns whether the unit file has changed.
pub fn install(directories: &Directories, part: Part) -> anyhow::Result<bool> {
    let program = std::env::current_exe().context("failed to find the path of the running executable")?;
    if ["/tmp", "/run", "/dev/shm"]
        .iter()
        .any(|volatile| program.starts_with(volatile))
    {
        eprintln!(
            "warning: {} runs {}, which a reboot may delete; copy it to /usr/local/bin, and repeat the command from there",
            part.unit(),
            program.display()
        );
    }
    let config = directories.config(part);
    let text = unit(part, &program, &config);
    let present = std::fs::read_to_string(file(part));
    let is_new = present.as_ref().ok() != Some(&text);
    if is_new {
        match present {
            Ok(present) if is_unedited(&present) => {}
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            _ => trireme_host::files::set_aside(&file(part))?,
        }
        trireme_host::files::write(&file(part), text.as_bytes(), trireme_host::files::PUBLIC)?;
    }
    command::run("systemctl", &["daemon-reload"])?;
    command::run("systemctl", &["enable", &part.unit()])?;
    Ok(is_new)
}

/// Stops the server's or the agent's unit. The unit stays enabled, so it starts again at boot.
pub fn stop(part: Part) -> anyhow::Result<()> {
    command::run("systemctl", &["stop", &part.unit()]).map(drop)
}

/// Restarts the unit of `part`, even if it has hit systemd's start limit. Doesn't wait for the unit to start.
pub fn restart(part: Part) -> anyhow::Result<()> {
    // This fails for a unit that isn't loaded, which has nothing to reset.
    let _not_loaded = command::run("systemctl", &["reset-failed", &part.unit()]);
    command::run("systemctl", &["restart", "--no-block", &part.unit()]).map(drop)
}

/// Returns the binary in the unit's `ExecStart`, if systemd runs `part` with this PKI directory.
pub fn program(pki: &Path, part: Part) -> Option<PathBuf> {
    let unit = std::fs::read_to_string(file(part))
        .ok()
        .filter(|_| is_running())?;
    let arguments = format!(" {} --config {}", part.role(), argument(&config(pki, part)));
    let command = unit.lines().find_map(|line| line.strip_prefix("ExecStart="))?;
    command.strip_suffix(&arguments).map(unquoted)
}

/// Whether systemd has a unit for the part with this PKI directory, even a manually edited one.
pub fn is_installed(pki: &Path, part: Part) -> bool {
    let names_config = |unit: String| unit.contains(&argument(&config(pki, part)));
    is_running() && std::fs::read_to_string(file(part)).is_ok_and(names_config)
}

/// Updates the unit file of the running server or agent to this release's version.
/// A manually edited file is left alone. Returns whether the file was updated.
pub fn refresh(pki: &Path, part: Part) -> anyhow::Result<bool> {
    let Some(program) = program(pki, part) else {
        return Ok(false);
    };
    let present = trireme_host::files::read(&file(part))?;
    let config = config(pki, part);
    let wanted = unit(part, &program, &config);
    if present == wanted || !is_unedited(&present) {
        return Ok(false);
    }
    trireme_host::files::write(&file(part), wanted.as_bytes(), trireme_host::files::PUBLIC)?;
    command::run("systemctl", &["daemon-reload"])?;
    // Set this process's OOM score adjustment directly, because `OOMScoreAdjust` only applies from the next
    // start. This may fail inside a container.
    let _not_allowed = std::fs::write("/proc/self/oom_score_adj", oom_score(part).to_string());
    Ok(true)
}

/// Returns the main pid of the part's unit, if systemd runs `part` with this PKI directory.
pub fn main_pid(pki: &Path, part: Part) -> Option<i32> {
    program(pki, part)?;
    let shown = command::run(
        "systemctl",
        &["show", "--property=MainPID", "--value", &part.unit()],
    );
    shown.ok()?.trim().parse().ok().filter(|pid| *pid != 0)
}

/// Whether systemd runs the part with this PKI directory and is still waiting for its readiness notification.
pub fn is_starting(pki: &Path, part: Part) -> bool {
    let state = || {
        command::run(
            "systemctl",
            &["show", "--property=ActiveState", "--value", &part.unit()],
        )
    };
    program(pki, part).is_some() && state().is_ok_and(|state| state.trim() == "activating")
}

/// Returns the last lines of the server's or the agent's journal.
pub fn log_tail(part: Part) -> Option<String> {
    let unit = part.unit();
    let lines = LAST_LINES.to_string();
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

/// Stops the server or the agent, and removes its unit. Succeeds if there is no unit.
pub fn remove(part: Part) -> anyhow::Result<()> {
    let file = file(part);
    if !file.exists() {
        return Ok(());
    }
    command::run("systemctl", &["disable", "--now", &part.unit()])?;
    // Without `reset-failed`, systemd keeps listing a failed unit after its file is removed.
    let _not_loaded = command::run("systemctl", &["reset-failed", &part.unit()]);
    std::fs::remove_file(&file).with_context(|| format!("failed to remove {}", file.display()))?;
    command::run("systemctl", &["daemon-reload"]).map(drop)
}

pub(crate) fn file(part: Part) -> PathBuf {
    Path::new(UNITS).join(part.unit())
}

/// Renders the server's or the agent's unit file.
pub fn unit(part: Part, program: &Path, config: &Path) -> String {
    let role = part.role();
    let score = oom_score(part);
    let (what, special) = unit_settings(part);
    let after = match part {
        Part::Server => "",
        // Units stop in reverse order, so the API server and the runtime stay available while pods terminate.
        Part::Agent => " trireme-server.service containerd.service crio.service",
    };
    let installed = program
        .display()
        .to_string()
        .replace('%', "%%")
        .replace('\n', " ");
    let sandbox = crate::sandbox::settings(part, program, config);
    let program = quoted(program);
    let config = argument(config);
    let body = format!(
        "[Unit]\n\
         Description={what}\n\
         Wants=network-online.target\n\
         After=network-online.target time-sync.target nftables.service firewalld.service ufw.service{after}\n\
         ConditionFileIsExecutable={installed}\n\
         StartLimitIntervalSec=0\n\
         \n\
         [Service]\n\
         Type=notify\n\
         ExecStart={program} {role} --config {config}\n\
         {COMMON}\
         OOMScoreAdjust={score}\n\
         MemorySwapMax=0\n\
         {special}\
         {sandbox}\
         {INSTALL}"
    );
    with_digest(&body)
}

/// Settings that the server's and the agent's units share.
/// The program itself notifies systemd when it has started, and extends the stop timeout.
const COMMON: &str = "Restart=always\nRestartSec=2\nTimeoutStartSec=infinity\nTimeoutStopSec=60\n\
                      LimitNOFILE=1048576\nLimitNPROC=infinity\nTasksMax=infinity\n";
const INSTALL: &str = "\n[Install]\nWantedBy=multi-user.target\n";

/// Returns the description of the server's or the agent's unit, and the settings that only this unit has.
fn unit_settings(part: Part) -> (&'static str, String) {
    match part {
        Part::Server => ("Trireme server", format!("RestartPreventExitStatus={REMOVED}\n")),
        // Pods are child processes of the agent. They must survive its restart, after which it
        // finds them again.
        Part::Agent => (
            "Trireme node agent",
            "KillMode=process\nDelegate=yes\n".to_owned(),
        ),
    }
}

/// Returns the OOM score adjustment that upstream uses for control plane pods and for the kubelet.
fn oom_score(part: Part) -> i32 {
    match part {
        Part::Server => -997,
        Part::Agent => -999,
    }
}

fn digest(body: &str) -> String {
    hex::encode(&Sha256::digest(body)[..8])
}

/// Puts the line in front of a unit that marks it as unedited.
pub(crate) fn with_digest(body: &str) -> String {
    format!("{HEAD}{}\n{body}", digest(body))
}

pub(crate) fn is_unedited(text: &str) -> bool {
    let parts = text.strip_prefix(HEAD).and_then(|rest| rest.split_once('\n'));
    parts.is_some_and(|(written, body)| written == digest(body))
}

/// Quotes a path as one word of a systemd.service(5) command line.
fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    if text
        .chars()
        .all(|c| c.is_alphanumeric() || "/._-+@:,=".contains(c))
    {
        return text;
    }
    let escaped = text
        .replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('\n', "\\n");
    format!("\"{}\"", escaped.replace('%', "%%"))
}

/// Quotes a path as an argument. `$` is escaped too, because systemd expands variables in arguments but not
/// in the program path.
fn argument(path: &Path) -> String {
    quoted(path).replace('$', "$$")
}

/// Reverses `quoted` for a program path. Backslash escapes can't occur, because systemd rejects
/// such program paths.
fn unquoted(program: &str) -> PathBuf {
    program.trim_matches('"').replace("%%", "%").into()
}

#[cfg(test)]
mod tests {
    use super::{Part, is_unedited, quoted, unit, unquoted};
    use std::path::Path;
    use std::process::Command;

    #[test]
    fn systemd_understands_the_units() {
        let directory = tempfile::tempdir().expect("a directory");
        for part in [Part::Server, Part::Agent] {
            let file = directory.path().join(part.unit());
            let text = unit(
                part,
                Path::new("/bin/true"),
                Path::new("/etc/100% \"$mine\"/x.yaml"),
            );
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

    #[test]
    fn only_units_that_nobody_has_edited_are_replaced() {
        let program = Path::new("/usr/bin/trireme");
        let config = Path::new("/etc/trireme/agent.yaml");
        let text = unit(Part::Agent, program, config);
        assert!(is_unedited(&text), "{text}");
        assert!(!is_unedited(&text.replace("RestartSec=2", "RestartSec=9")));
        let odd = Path::new("/opt/100% mine/trireme");
        assert_eq!(unquoted(&quoted(odd)), odd);
    }
}
