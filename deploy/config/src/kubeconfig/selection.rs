//! Selects a context as kubectl does.

use super::{Access, Plugins, access, address, named, parse, path};
use anyhow::Context as _;
use kubeconfig::{Kubeconfig, Pem};
use std::path::{Path, PathBuf};
use trireme_host::files;

/// A context, as kubectl's flags name it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Source {
    /// By default, the user's kubeconfigs.
    pub file: Option<PathBuf>,
    /// By default, the current one.
    pub context: Option<String>,
}

/// Where a context leads.
pub struct Destination {
    pub context: String,
    /// The API server's address, as `host:port`.
    pub server: String,
    /// Empty if the context has no CA.
    pub ca_pem: String,
}

pub struct Selection {
    pub context: String,
    pub namespace: Option<String>,
    pub access: Access,
}

impl Selection {
    pub fn destination(&self) -> Destination {
        Destination {
            context: self.context.clone(),
            server: self.access.server.clone(),
            ca_pem: self.access.ca_pem.clone(),
        }
    }

    fn new(config: Kubeconfig) -> anyhow::Result<Self> {
        Ok(Self {
            context: config.current_context.clone(),
            namespace: config.namespace().map(str::to_owned),
            access: access(config, Path::new(""), Plugins::Run)?,
        })
    }
}

impl Source {
    pub fn from_file(file: &Path) -> Self {
        Self {
            file: Some(file.to_owned()),
            context: None,
        }
    }

    pub fn from_context(context: &str) -> Self {
        Self {
            file: None,
            context: Some(context.to_owned()),
        }
    }

    pub fn is_given(&self) -> bool {
        *self != Self::default()
    }

    /// The flags that name this context, for kubectl and for us.
    pub fn flags(&self) -> Vec<String> {
        let file = self
            .file
            .iter()
            .map(|file| ["--kubeconfig".to_owned(), file.display().to_string()]);
        let context = self
            .context
            .iter()
            .map(|name| ["--context".to_owned(), name.clone()]);
        file.chain(context).flatten().collect()
    }

    /// Reads the context, and runs its credential plugin if it has one.
    pub fn select(&self) -> anyhow::Result<Selection> {
        Selection::new(self.load()?).with_context(|| match &self.file {
            Some(file) => format!("in {}", file.display()),
            None => {
                "failed to use the kubeconfig (--profile or --kubeconfig selects another cluster)".to_owned()
            }
        })
    }

    /// Reads no credentials. Returns `None` if nothing is given and the user has no current context.
    pub fn destination(&self) -> anyhow::Result<Option<Destination>> {
        let config = self.load()?;
        let context = config.current_context.clone();
        if context.is_empty() && !self.is_given() {
            return Ok(None);
        }
        let (cluster, _) = config.into_current()?;
        Ok(Some(Destination {
            context,
            server: address(&cluster.server).unwrap_or_default(),
            ca_pem: match cluster.ca(Path::new(""))? {
                Some(Pem::Text(text)) => text,
                Some(Pem::File(file)) => files::read(&file)?,
                None => String::new(),
            },
        }))
    }

    fn load(&self) -> anyhow::Result<Kubeconfig> {
        let mut config = merged(&self.file.clone().map_or_else(for_user, |file| vec![file]))?;
        if let Some(context) = &self.context {
            config.current_context.clone_from(context);
        }
        Ok(config)
    }
}

impl Destination {
    /// Whether the context trusts one of these CAs. During a rotation, either side may have two.
    pub fn trusts(&self, ca_pem: &str) -> bool {
        let certificates = |pem: &str| {
            let bodies = pem.split("-----BEGIN CERTIFICATE-----").skip(1);
            let bodies = bodies.filter_map(|rest| rest.split('-').next());
            bodies
                .map(|body| body.split_whitespace().collect::<String>())
                .collect::<Vec<_>>()
        };
        let trusted = certificates(&self.ca_pem);
        certificates(ca_pem).iter().any(|ca| trusted.contains(ca))
    }
}

fn for_user() -> Vec<PathBuf> {
    let mut files = match named().and(std::env::var_os("KUBECONFIG")) {
        Some(list) => std::env::split_paths(&list).collect(),
        None => path().into_iter().collect::<Vec<_>>(),
    };
    files.retain(|file| file.try_exists().unwrap_or(true));
    files
}

fn merged(paths: &[PathBuf]) -> anyhow::Result<Kubeconfig> {
    let mut all = Kubeconfig::default();
    for path in paths {
        all.merge(parse(path)?, path.parent().unwrap_or(Path::new(".")));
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
            Selection::new(merged(&files).unwrap())
        };
        let selection = select(FIRST).unwrap();
        assert_eq!(selection.namespace.as_deref(), Some("shop"));
        assert_eq!(selection.access.ca_pem, "the CA");
        std::assert_matches!(selection.access.credentials, Credentials::Token(token) if token == "fresh");

        let error = select(&FIRST.replace("token", "other"))
            .err()
            .unwrap()
            .to_string();
        assert!(error.contains("printenv") && !error.contains("fresh"), "{error}");
    }
}
