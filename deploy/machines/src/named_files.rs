//! The files that a server's settings refer to, such as an audit policy or a webhook's kubeconfig.
//! They are copied with the settings into backups and to joining servers.
//!
//! - Every `trireme server` flag with a `FILE` value is included, so a new flag needs no change here.
//! - Files are restored to their original paths, because they may refer to each other.
//!   An existing file is never replaced.

use serde_json::Value;
use std::path::{Path, PathBuf};
pub use trireme_backup::named_files::{Missing, NamedFiles, make_parent};
use trireme_config::flags::{ExternalStore, Server, names_file};
use trireme_config::machine::Part;
use trireme_config::saved::role;
use trireme_config::settings::Setting;

/// Reads the files that the settings of `server` refer to.
/// `root` is the root directory of its machine, which isn't `/` in a local cluster.
pub fn collect(server: &Server, root: &Path) -> anyhow::Result<NamedFiles> {
    let mut named = NamedFiles::default();
    for (setting, path) in settings(server)? {
        if !is_output(&setting) {
            named.add(&setting, &path, root);
        }
    }
    Ok(named)
}

/// Returns the settings of `server` whose files are neither in `named` nor on this machine.
pub fn missing(named: &NamedFiles, server: &Server) -> anyhow::Result<Vec<Missing>> {
    let mut needed = settings(server)?;
    needed.retain(|(setting, _)| !is_output(setting));
    Ok(named.missing(needed))
}

/// Like [`NamedFiles::put_back`], and creates the directories for the server's output files.
pub fn put_back(named: &NamedFiles, server: &Server) -> anyhow::Result<Vec<String>> {
    let remarks = named.put_back()?;
    make_output_directories(server).map(|()| remarks)
}

fn is_output(key: &str) -> bool {
    Setting::named(key).is_some_and(Setting::is_output)
}

/// Creates the directories for the server's output files.
pub fn make_output_directories(server: &Server) -> anyhow::Result<()> {
    for (setting, path) in settings(server)? {
        if is_output(&setting) {
            make_parent(&path)?;
        }
    }
    Ok(())
}

/// Returns the settings of `server` that name a file. The external store's TLS files are excluded, because
/// they are copied together with the keys that all servers share.
fn settings(server: &Server) -> anyhow::Result<Vec<(String, PathBuf)>> {
    let values = serde_json::to_value(Server {
        external: ExternalStore::default(),
        ..server.clone()
    })?;
    let command = role(Part::Server);
    let flags = command.get_arguments();
    let flags = flags.filter(|flag| names_file(flag));
    let mut settings = Vec::new();
    for name in flags.filter_map(|flag| flag.get_long()) {
        let paths = match &values[name] {
            Value::Array(paths) => &paths[..],
            path => std::slice::from_ref(path),
        };
        let paths = paths.iter().filter_map(Value::as_str);
        settings.extend(paths.map(|path| (name.to_owned(), PathBuf::from(path))));
    }
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use super::{Missing, NamedFiles, collect, missing, put_back};
    use std::fs::{read_to_string, write};
    use std::path::Path;
    use trireme_config::saved::server_of;

    #[test]
    fn files_return_with_those_that_they_name() {
        let top = tempfile::tempdir().expect("a directory");
        let directory = top.path().join("etc");
        std::fs::create_dir(&directory).expect("made");
        let at = |name: &str| directory.join(name);
        let authorizers = format!("authorizers: [{{kubeConfigFile: {}}}]", at("webhook").display());
        let contents = [
            ("policy", "rules: []"),
            ("authorizers", &authorizers),
            ("webhook", "users: [{user: {client-key: key, tokenFile: gone}}]"),
            ("key", "secret"),
        ];
        for (name, content) in contents {
            write(at(name), content).expect("written");
        }
        let text = "pki: /p\naddress: 10.0.0.1\naudit-policy-file: @/policy\naudit-log-path: @/logs/audit\n\
                    authorization-config: @/authorizers";
        let server = server_of(&text.replace('@', &directory.to_string_lossy())).expect("a server");
        let named = collect(&server, Path::new("/")).expect("read");
        assert_eq!(named.left_out().collect::<Vec<_>>(), [at("gone")]);

        disk::remove_tree(&directory).expect("removed");
        assert_eq!(missing(&NamedFiles::default(), &server).expect("listed").len(), 2);
        let gone = Missing {
            setting: "authorization-config".to_owned(),
            path: at("gone"),
        };
        assert_eq!(missing(&named, &server).expect("listed"), [gone]);
        assert!(put_back(&named, &server).expect("written").is_empty());
        for (name, content) in contents {
            assert_eq!(read_to_string(at(name)).expect(name), content);
        }
        assert!(at("logs").is_dir() && !at("logs/audit").exists());

        write(at("policy"), "mine").expect("written");
        let remarks = put_back(&named, &server).expect("written");
        assert!(remarks.len() == 1 && remarks[0].contains("policy"), "{remarks:?}");
        assert_eq!(read_to_string(at("policy")).expect("kept"), "mine");
    }
}
