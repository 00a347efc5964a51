//! Runs containers for a user to whom no cgroup is delegated.
//!
//! containerd 2 always asks for a cgroup, and an OCI runtime does without one only if the spec names none and has no
//! limits. So a script in front of the runtime renames those two fields, which the runtime then ignores. Quotes in
//! JSON's strings are escaped, so the patterns match only keys.

use nodeagent_server_host::config::NodeAgentConfig;
use nodeagent_server_host::config::handlers::RuntimeHandler;
use std::io;
use std::path::PathBuf;

const SCRIPT: &str = r#"#!/bin/sh -e
for word; do
  [ "$last" != --bundle ] || sed -i 's/"cgroupsPath":/"-cgroupsPath":/g; s/"resources":{/"-resources":{/g' "$word/config.json"
  last=$word
done
"#;

pub(super) fn path(config: &NodeAgentConfig, handler: &RuntimeHandler) -> PathBuf {
    scripts(config).join(&handler.name)
}

/// The run directory may forbid programs.
fn scripts(config: &NodeAgentConfig) -> PathBuf {
    config.data_dir.join("containerd-opt/without-cgroups")
}

/// Writes the script of each handler.
pub(super) fn write(config: &NodeAgentConfig) -> io::Result<()> {
    std::fs::create_dir_all(scripts(config))?;
    for handler in super::configuration::handlers(&config.containerd) {
        let program = handler.program().to_string_lossy().replace('\'', r"'\''");
        let script = format!("{SCRIPT}exec '{program}' \"$@\"\n");
        disk::write(&path(config, &handler), script.as_bytes(), 0o755)?;
    }
    Ok(())
}
