//! Gives a digest to the systemd units that the first releases wrote without one.
//!
//! Only a unit with a digest counts as unedited, and is then replaced by the present one.

use crate::systemd;
use std::path::Path;
use trireme_config::machine::{Part, config};
use trireme_host::files;

/// Converts the unit that runs `part` with this PKI directory, unless somebody has edited it.
pub fn add_digest(pki: &Path, part: Part) -> anyhow::Result<()> {
    let Some(program) = systemd::program(pki, part) else {
        return Ok(());
    };
    let file = systemd::file(part);
    match converted(&files::read(&file)?, part, &program, &config(pki, part)) {
        Some(text) => files::write(&file, text.as_bytes(), files::PUBLIC),
        None => Ok(()),
    }
}

/// Without a digest, only the whole text shows that a unit is unedited.
fn converted(text: &str, part: Part, program: &Path, config: &Path) -> Option<String> {
    let (description, special) = match part {
        Part::Server => ("Trireme server", "RestartPreventExitStatus=64\n"),
        Part::Agent => ("Trireme node agent", "KillMode=process\nDelegate=yes\n"),
    };
    let (role, program, config) = (part.role(), program.display(), config.display());
    let original = format!(
        "[Unit]\nDescription={description}\nWants=network-online.target\nAfter=network-online.target\n\n\
         [Service]\nType=notify\nExecStart={program} {role} --config {config}\n\
         Restart=always\nRestartSec=2\nTimeoutStartSec=infinity\nTimeoutStopSec=60\n\
         LimitNOFILE=1048576\nLimitNPROC=infinity\nTasksMax=infinity\n{special}\n\
         [Install]\nWantedBy=multi-user.target\n"
    );
    (text == original).then(|| systemd::with_digest(text))
}

#[cfg(test)]
mod tests {
    use super::{Part, Path, converted, systemd};

    #[test]
    fn only_a_unit_that_nobody_has_edited_gets_a_digest() {
        let convert = |text: &str| {
            let config = Path::new("/etc/trireme/agent.yaml");
            converted(text, Part::Agent, Path::new("/usr/bin/trireme"), config)
        };
        let released = "[Unit]\nDescription=Trireme node agent\nWants=network-online.target\nAfter=network-online.target\n\n\
                        [Service]\nType=notify\nExecStart=/usr/bin/trireme agent --config /etc/trireme/agent.yaml\n\
                        Restart=always\nRestartSec=2\nTimeoutStartSec=infinity\nTimeoutStopSec=60\nLimitNOFILE=1048576\n\
                        LimitNPROC=infinity\nTasksMax=infinity\nKillMode=process\nDelegate=yes\n\n\
                        [Install]\nWantedBy=multi-user.target\n";
        let text = convert(released).expect("converted");
        assert!(systemd::is_unedited(&text) && !systemd::is_unedited(released));
        assert_eq!(convert(&text), None);
        assert_eq!(convert(&released.replace("RestartSec=2", "RestartSec=9")), None);
    }
}
