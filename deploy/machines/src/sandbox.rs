//! The settings with which systemd confines a hardened server.
//!
//! The server stays root, and can write wherever its settings or a backup schedule may point. It loses the
//! privileges and the kernel's interfaces that it doesn't need. An agent isn't confined, because containers
//! would inherit that.

use std::path::Path;
use trireme_config::machine::Part;
use trireme_config::saved::server_of;

/// The capabilities are for routes and the virtual IP, for ports below 1024, for files of other users, and
/// for the OOM score.
const SETTINGS: &str = "\
NoNewPrivileges=yes
CapabilityBoundingSet=CAP_NET_ADMIN CAP_NET_RAW CAP_NET_BIND_SERVICE CAP_CHOWN CAP_DAC_OVERRIDE CAP_FOWNER CAP_SYS_RESOURCE
ProtectSystem=yes
ProtectControlGroups=yes
ProtectKernelModules=yes
ProtectKernelLogs=yes
ProtectClock=yes
ProtectHostname=yes
PrivateDevices=yes
RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK AF_PACKET
RestrictNamespaces=yes
RestrictRealtime=yes
LockPersonality=yes
MemoryDenyWriteExecute=yes
SystemCallArchitectures=native
SystemCallFilter=@system-service
SystemCallErrorNumber=EPERM
";

/// Returns further lines for the section `[Service]` of the unit that runs `program` with the file `config`.
pub fn settings(part: Part, program: &Path, config: &Path) -> String {
    let server = std::fs::read_to_string(config)
        .ok()
        .filter(|_| part == Part::Server);
    let Some(server) = server.and_then(|text| server_of(&text).ok()) else {
        return String::new();
    };
    if !server.protection.hardened {
        return String::new();
    }
    // These may be below `/usr`. An upgrade replaces the program.
    let written = [
        program.parent(),
        Some(server.keys.pki.as_path()),
        Some(server.data.as_path()),
    ];
    let written = written
        .into_iter()
        .flatten()
        .filter(|path| path.starts_with("/usr"));
    written.fold(SETTINGS.to_owned(), |text, path| {
        let path = path.display().to_string().escape_debug().to_string();
        format!("{text}ReadWritePaths=\"-{}\"\n", path.replace('%', "%%"))
    })
}

#[cfg(test)]
mod tests {
    use super::{Part, Path, settings};

    #[test]
    fn only_a_hardened_server_is_confined_and_it_can_replace_its_program() {
        let directory = tempfile::tempdir().expect("a directory");
        let config = directory.path().join("server.yaml");
        let of = |part, more: &str| {
            std::fs::write(&config, format!("pki: /p\naddress: 10.0.0.1\n{more}")).expect("written");
            settings(part, Path::new("/usr/local/bin/trireme"), &config)
        };
        assert_eq!(of(Part::Server, "") + &of(Part::Agent, "hardened: true"), "");
        let confined = of(Part::Server, "hardened: true");
        assert!(
            confined.ends_with("EPERM\nReadWritePaths=\"-/usr/local/bin\"\n"),
            "{confined}"
        );
    }
}
