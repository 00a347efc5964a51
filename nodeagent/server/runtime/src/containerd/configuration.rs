//! containerd's configuration files: version 2 for containerd 1, and version 3 for containerd 2.

use crate::migrations;
use nodeagent_core::{CgroupDriver, Registries, toml_string};
use nodeagent_server_host::config::handlers::{DEFAULT, RuntimeHandler};
use nodeagent_server_host::config::{ContainerdConfig, NodeAgentConfig};
use nodeagent_server_host::foreign_files;
use nodeagent_server_host::host::Cgroups;
use nodeagent_server_host::programs::Version;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The first line of each file, by which the agent knows it as its own.
const HEADER: &str = "# Trireme's agent generates this file.\n";
const HOSTS: &str = "hosts.toml";
/// The CRI plugin. containerd 2 has moved most of its settings to the two others.
const CRI: &str = "io.containerd.grpc.v1.cri";
const CRI_RUNTIME: &str = "io.containerd.cri.v1.runtime";
const CRI_IMAGES: &str = "io.containerd.cri.v1.images";
const PRIVATE_NAMESPACES: &str = "netns_mounts_under_state_dir";

/// All later versions can read this one's configuration.
pub(super) const OLDEST: Version = Version(1, 6, 0);
const SECOND: Version = Version(2, 0, 0);
const WITH_BIN_DIRS: Version = Version(2, 1, 0);

/// Generates containerd's configuration. `may_lower_scores` tells whether the agent may lower OOM scores.
pub(super) fn text(
    config: &NodeAgentConfig,
    version: Version,
    imports: &[String],
    may_lower_scores: bool,
) -> String {
    let run = &config.run_dir;
    let own = &config.containerd;
    let (format, runtime, images) = if version < SECOND {
        (2, CRI, CRI)
    } else {
        (3, CRI_RUNTIME, CRI_IMAGES)
    };
    let cni_bin = quoted(&config.cni_bin_dir());
    let cni_bin = if version < WITH_BIN_DIRS {
        format!("bin_dir = {cni_bin}")
    } else {
        format!("bin_dirs = [{cni_bin}]")
    };
    format!(
        r#"version = {format}
imports = [{imports}]
root = {root}
state = {state}
# The restart monitor has two names. It would obey labels, which images can set in older versions.
disabled_plugins = [
  "io.containerd.internal.v1.restart",
  "io.containerd.monitor.container.v1.restart",
  "io.containerd.differ.v1.erofs",
  "io.containerd.snapshotter.v1.aufs",
  "io.containerd.snapshotter.v1.blockfile",
  "io.containerd.snapshotter.v1.btrfs",
  "io.containerd.snapshotter.v1.devmapper",
  "io.containerd.snapshotter.v1.erofs",
  "io.containerd.snapshotter.v1.zfs",
  "io.containerd.tracing.processor.v1.otlp",
  "io.containerd.internal.v1.tracing",
]

[debug]
  level = "warn"

[grpc]
  address = {socket}

[plugins."io.containerd.internal.v1.opt"]
  path = {opt}

# Its socket would be that of the machine's containerd.
[plugins."io.containerd.nri.v1.nri"]
  disable = true

[plugins."{CRI}"]
  stream_server_address = "127.0.0.1"
  stream_server_port = "0"
  disable_tcp_service = true
{cri}
  default_runtime_name = "{DEFAULT}"
{handlers}
[plugins."{runtime}".cni]
  {cni_bin}
  conf_dir = {cni_conf}
  max_conf_num = 1

[plugins."{images}".registry]
  config_path = {certs}
"#,
        root = quoted(&config.runtime_dir()),
        state = quoted(&run.join("containerd")),
        socket = quoted(&config.runtime_socket()),
        opt = quoted(&config.data_dir.join("containerd-opt")),
        imports = imports.join(", "),
        cri = cri_settings(own, version, may_lower_scores),
        cni_conf = quoted(&config.cni_conf_dir()),
        handlers = handlers(own)
            .iter()
            .map(|h| handler(config, runtime, h))
            .collect::<String>(),
        certs = quoted(&hosts_dir(config)),
    )
}

/// Returns the settings whose tables depend on the version.
/// They begin in the table of [`CRI`], and end in the table `containerd`.
fn cri_settings(own: &ContainerdConfig, version: Version, may_lower_scores: bool) -> String {
    let pause = toml_string(&own.pause_image);
    let snapshotter = own.snapshotter.unwrap_or(super::snapshotter::DEFAULT);
    let runtime_settings = format!(
        "  enable_selinux = {}
  # Without CAP_SYS_RESOURCE the score cannot be lowered, and every pod would fail.
  restrict_oom_score_adj = {}
  {PRIVATE_NAMESPACES} = {}
  tolerate_missing_hugetlb_controller = true
  max_container_log_line_size = 16384
  enable_unprivileged_ports = true
  enable_unprivileged_icmp = true",
        own.applies_se_linux, !may_lower_scores, !own.shares_namespaces
    );
    if version < SECOND {
        return format!(
            r#"{runtime_settings}
  sandbox_image = {pause}
  # Both known since containerd 1.7.
  enable_cdi = true
  image_pull_with_sync_fs = true

[plugins."{CRI}".containerd]
  snapshotter = "{snapshotter}""#
        );
    }
    format!(
        r#"
[plugins."{CRI_IMAGES}"]
  snapshotter = "{snapshotter}"
  # The transfer service, which is the default, doesn't sync what it unpacks.
  use_local_image_pull = true
  image_pull_with_sync_fs = true
  pinned_images.sandbox = {pause}

[plugins."{CRI_RUNTIME}"]
{runtime_settings}

[plugins."{CRI_RUNTIME}".containerd]"#
    )
}

/// Returns the quoted paths of the drop-in files, in the order of their names.
///
/// containerd 1 doesn't merge a plugin's settings.
/// So there, a file for the CRI must be a copy of the agent's settings.
pub(super) fn imports(own: &ContainerdConfig, version: Version) -> io::Result<Vec<String>> {
    let entries = match own.drop_ins.as_ref().map(fs::read_dir) {
        None => return Ok(Vec::new()),
        Some(Err(error)) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Some(entries) => entries?,
    };
    let drops_settings = |text: String| text.contains(CRI) && !text.contains(&own.pause_image);
    let mut imports = Vec::new();
    for entry in entries {
        let path = entry?.path();
        if path.extension().is_none_or(|extension| extension != "toml") {
            continue;
        }
        // containerd itself reports a file that it can't read.
        if version < SECOND && fs::read_to_string(&path).is_ok_and(drops_settings) {
            tracing::error!(
                "failed to import {}: with containerd {version}, it must repeat all of the agent's settings for {CRI}",
                path.display()
            );
            continue;
        }
        imports.push(quoted(&path));
    }
    imports.sort();
    Ok(imports)
}

/// Returns the configured handlers, with the default one.
pub(super) fn handlers(own: &ContainerdConfig) -> Vec<RuntimeHandler> {
    let is_replaced = own.handlers.iter().any(|handler| handler.name == DEFAULT);
    let default = (!is_replaced).then(|| DEFAULT.parse().expect("a valid handler"));
    own.handlers.iter().cloned().chain(default).collect()
}

fn handler(config: &NodeAgentConfig, plugin: &str, handler: &RuntimeHandler) -> String {
    let runtimes = format!(r#"plugins."{plugin}".containerd.runtimes"#);
    let name = &handler.name;
    let program = quoted(handler.program());
    if let Some(kind) = handler.shim_type() {
        let mut text = format!("\n[{runtimes}.{name}]\n  runtime_type = {}\n", toml_string(&kind));
        if handler.program().is_absolute() {
            text += &format!("  runtime_path = {program}\n");
        }
        return text;
    }
    let program = if Cgroups::are_available() {
        program
    } else {
        quoted(&super::without_cgroups::path(config, handler))
    };
    // Give each handler its own state directory, because OCI runtimes store container state in
    // different formats.
    let root = match name.as_str() {
        DEFAULT => config.run_dir.join(DEFAULT),
        name => config.run_dir.join("handlers").join(name),
    };
    format!(
        r#"
[{runtimes}.{name}]
  runtime_type = "io.containerd.runc.v2"

[{runtimes}.{name}.options]
  BinaryName = {program}
  SystemdCgroup = {systemd}
  Root = {root}
"#,
        systemd = config.cgroup_driver == CgroupDriver::Systemd,
        root = quoted(&root),
    )
}

pub(super) fn hosts_dir(config: &NodeAgentConfig) -> PathBuf {
    config.run_dir.join("certs.d")
}

pub(super) fn write(path: &Path, text: &str) -> io::Result<()> {
    foreign_files::keep(path, |old| is_generated(&String::from_utf8_lossy(old)))?;
    disk::write(path, format!("{HEADER}{text}").as_bytes(), 0o644)
}

/// Writes a `hosts.toml` for each registry and removes ours for other registries.
/// containerd reads them at each pull.
pub(super) fn write_hosts(dir: &Path, registries: &Registries) -> io::Result<()> {
    let files = registries.hosts_files();
    fs::create_dir_all(dir)?;
    for (host, text) in &files {
        let directory = dir.join(host);
        fs::create_dir_all(&directory)?;
        write(&directory.join(HOSTS), text)?;
    }
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if files.contains_key(&*entry.file_name().to_string_lossy()) || !entry.file_type()?.is_dir() {
            continue;
        }
        let file = entry.path().join(HOSTS);
        if fs::read_to_string(&file).is_ok_and(|text| is_generated(&text)) {
            disk::remove_file(&file)?;
            match fs::remove_dir(entry.path()) {
                Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {}
                removed => removed?,
            }
        }
    }
    Ok(())
}

/// Whether an agent has written this `containerd.toml` or `hosts.toml`.
fn is_generated(text: &str) -> bool {
    text.starts_with(HEADER) || migrations::is_generated_without_header(text)
}

fn quoted(path: &Path) -> String {
    toml_string(&path.to_string_lossy())
}

#[cfg(test)]
mod tests {
    use super::{
        CRI, HEADER, NodeAgentConfig, OLDEST, Registries, RuntimeHandler, SECOND, WITH_BIN_DIRS, fs, imports,
        text, write_hosts,
    };

    #[test]
    fn each_version_gets_its_own_keys_and_the_drop_ins_that_it_can_merge() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut config = NodeAgentConfig::new("n", [10, 0, 0, 1].into(), "/d".into(), "/r".into());
        config.containerd.drop_ins = Some(dir.path().into());
        let copy = text(&config, OLDEST, &[], true);
        for (name, text) in [
            ("c.toml", ""),
            ("b.toml", CRI),
            ("a.toml", &copy),
            ("d.toml~", ""),
        ] {
            fs::write(dir.path().join(name), text).expect("a file");
        }
        for (version, format, files, key) in [
            (OLDEST, 2, r#""/a.toml", "/c.toml""#, "bin_dir ="),
            (SECOND, 3, r#""/a.toml", "/b.toml", "/c.toml""#, "bin_dir ="),
            (
                WITH_BIN_DIRS,
                3,
                r#""/a.toml", "/b.toml", "/c.toml""#,
                "bin_dirs = [",
            ),
        ] {
            let imports = imports(&config.containerd, version).expect("readable");
            let text = text(&config, version, &imports, true).replace(&*dir.path().to_string_lossy(), "");
            assert!(
                text.starts_with(&format!("version = {format}\nimports = [{files}]")),
                "{text}"
            );
            assert!(text.contains(key), "{text}");
        }
    }

    #[test]
    fn only_hosts_files_that_some_release_has_generated_are_removed() {
        let dir = tempfile::tempdir().expect("a directory");
        let pulls = r#"capabilities = ["pull", "resolve"]"#;
        let mirror = |server: &str| format!("server = \"{server}\"\n\n[host.\"http://m\"]\n  {pulls}\n");
        let files = [
            ("a/hosts.toml", HEADER.to_owned(), false),
            ("a/ca.crt", String::new(), true),
            ("b/hosts.toml", mirror("http://m"), false),
            (
                "c/hosts.toml",
                format!("server = \"https://c\"\n{pulls}\n\n[host]\n"),
                false,
            ),
            ("d/hosts.toml", mirror("https://d"), true),
            ("notes", String::new(), true),
        ];
        for (name, text, _) in &files {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
            fs::write(path, text).expect("a file");
        }
        write_hosts(dir.path(), &Registries::default()).expect("written");
        for (name, _, stays) in files {
            assert_eq!(dir.path().join(name).exists(), stays, "{name}");
        }
        assert!(!dir.path().join("b").exists());
    }

    #[test]
    fn a_handler_is_a_runtime_under_runcs_shim_or_a_shim_of_its_own() {
        let mut config = NodeAgentConfig::new("n", [10, 0, 0, 1].into(), "/d".into(), "/r".into());
        let handlers = ["runc=crun", "gvisor=/opt/containerd-shim-runsc-v1"];
        config.containerd.applies_se_linux = true;
        config.containerd.handlers = handlers.map(|text| text.parse().expect("valid")).into();
        let text = text(&config, OLDEST, &[], true);
        assert_eq!(text.matches("runtimes.runc]").count(), 1);
        for line in [
            "BinaryName = \"crun\"",
            "runtime_type = \"io.containerd.runsc.v1\"\n  runtime_path = \"/opt/containerd-shim-runsc-v1\"",
            "restrict_oom_score_adj = false",
            "enable_selinux = true",
        ] {
            assert!(text.contains(line), "{line} in {text}");
        }
        for bad in ["", "Crun", "a.b=crun", "-a", "a=", "a=bin/crun", "runsc"] {
            assert!(bad.parse::<RuntimeHandler>().is_err(), "{bad}");
        }
    }
}
