//! Selects a context as kubectl does.

use super::{Access, Plugins, access, named, path};
use anyhow::Context as _;
use kubeconfig::Kubeconfig;
use std::path::{Path, PathBuf};
use trireme_host::files;

pub struct Selection {
    pub context: String,
    pub namespace: Option<String>,
    pub access: Access,
}

impl Selection {
    /// Reads the current context of one file, and runs its credential plugin if it has one.
    pub fn of_file(file: &Path) -> anyhow::Result<Self> {
        Self::of(merged(&[file.to_owned()])?).with_context(|| format!("in {}", file.display()))
    }

    fn of(config: Kubeconfig) -> anyhow::Result<Self> {
        Ok(Self {
            context: config.current_context.clone(),
            namespace: config.namespace().map(str::to_owned),
            access: access(config, Path::new(""), Plugins::Run)?,
        })
    }
}

/// Reads `context`, or else the current one, from `file`, or else from the user's kubeconfigs.
/// Returns `None` if neither is given and the user has no current context.
pub fn select(file: Option<&Path>, context: Option<&str>) -> anyhow::Result<Option<Selection>> {
    let mut config = merged(&file.map_or_else(of_user, |file| vec![file.to_owned()]))?;
    match context {
        Some(context) => context.clone_into(&mut config.current_context),
        None if file.is_none() && config.current_context.is_empty() => return Ok(None),
        None => {}
    }
    Selection::of(config).map(Some)
}

fn of_user() -> Vec<PathBuf> {
    let mut files = match named().and(std::env::var_os("KUBECONFIG")) {
        Some(list) => std::env::split_paths(&list).collect(),
        None => Vec::from_iter(path()),
    };
    files.retain(|file| file.try_exists().unwrap_or(true));
    files
}

fn merged(paths: &[PathBuf]) -> anyhow::Result<Kubeconfig> {
    let mut all = Kubeconfig::default();
    for path in paths {
        let one = Kubeconfig::parse(files::read(path)?.as_bytes())
            .with_context(|| format!("{} is not a kubeconfig", path.display()))?;
        all.merge(one, path.parent().unwrap_or(Path::new(".")));
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::{Selection, merged};
    use kubeclient::Credentials;

    const FIRST: &str = r#"
current-context: work
contexts: [{name: work, context: {cluster: c, user: u, namespace: shop}}]
users:
- name: u
  user:
    exec:
      command: printenv
      args: [RESPONSE]
      env: [{name: RESPONSE, value: '{"status": {"token": "fresh"}}'}]
"#;
    const SECOND: &str = "
current-context: other
clusters: [{name: c, cluster: {server: 'https://api.example', certificate-authority: ca.crt}}]
users: [{name: u, user: {token: hidden}}, {name: v, user: {exec: {command: x, args: null, env: null}}}]
";

    #[test]
    fn files_are_merged_and_a_plugin_gives_the_token() {
        let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let files = directories
            .each_ref()
            .map(|directory| directory.path().join("config"));
        std::fs::write(&files[1], SECOND).unwrap();
        std::fs::write(files[1].with_file_name("ca.crt"), "the CA").unwrap();
        let select = |first: &str| {
            std::fs::write(&files[0], first).unwrap();
            Selection::of(merged(&files).unwrap())
        };
        let selection = select(FIRST).unwrap();
        assert_eq!(selection.namespace.as_deref(), Some("shop"));
        assert_eq!(selection.access.ca_pem, "the CA");
        assert!(matches!(selection.access.credentials, Credentials::Token(token) if token == "fresh"));

        let error = select(&FIRST.replace("token", "other"))
            .err()
            .unwrap()
            .to_string();
        assert!(error.contains("printenv") && !error.contains("fresh"), "{error}");
    }
}
