//! The credentials that the server presents to webhooks, which are the users of a kubeconfig.
//!
//! Follows `apiserver/pkg/util/webhook/authentication.go` (Kubernetes 1.36).

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;
use kubeconfig::{Pem, User};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use trireme_tls::Identity;

/// The credentials for admission webhooks. A user's name says which hosts get them.
#[derive(Default)]
pub(crate) struct Credentials {
    users: BTreeMap<String, Credential>,
    /// The user of the current context, for all other hosts.
    fallback: String,
}

/// The credentials for one call.
#[derive(Default)]
pub(crate) struct Presented {
    pub authorization: Option<HeaderValue>,
    pub identity: Option<Identity>,
}

struct Credential {
    authorization: Authorization,
    certificate: Option<ClientCertificate>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Document {
    current_context: String,
    contexts: Vec<NamedContext>,
    users: Vec<NamedUser>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NamedContext {
    name: String,
    context: Context,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Context {
    user: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NamedUser {
    name: String,
    user: User,
}

impl Credentials {
    /// Reads a kubeconfig file, and the files that it names.
    ///
    /// # Errors
    /// When a file is unreadable or invalid, or uses an unsupported feature.
    pub(crate) fn read(file: &Path) -> anyhow::Result<Self> {
        Self::parse(&read_file(file)?, file.parent().unwrap_or(file))
            .with_context(|| format!("failed to load the kubeconfig {}", file.display()))
    }

    fn parse(text: &str, directory: &Path) -> anyhow::Result<Self> {
        let document: Document = yaml::from_slice(text.as_bytes())?;
        let mut users = BTreeMap::new();
        for NamedUser { name, user } in document.users {
            let credential = Credential {
                authorization: Authorization::read(&user, directory)?,
                certificate: ClientCertificate::read(&user, directory)?,
            };
            // Errors are reported at start-up, and not at the first request.
            credential.load()?;
            users.insert(name, credential);
        }
        let mut contexts = document.contexts.into_iter();
        let current = contexts.find(|entry| entry.name == document.current_context);
        let fallback = current.unwrap_or_default().context.user;
        Ok(Self { users, fallback })
    }

    /// Returns the credentials for a `host:port`. The most specific name wins, and may omit the port 443.
    ///
    /// # Errors
    /// When a file that the kubeconfig names has become unreadable.
    pub(crate) fn for_host(&self, host: &str) -> anyhow::Result<Presented> {
        if self.users.is_empty() {
            return Ok(Presented::default());
        }
        let mut names = Vec::new();
        for host in std::iter::once(host).chain(host.strip_suffix(":443")) {
            names.push(host.to_owned());
            names.extend(
                host.match_indices('.')
                    .map(|(dot, _)| format!("*{}", &host[dot..])),
            );
        }
        names.extend(["*".to_owned(), self.fallback.clone()]);
        match names.iter().find_map(|name| self.users.get(name)) {
            Some(credential) => credential.load(),
            None => Ok(Presented::default()),
        }
    }
}

impl Credential {
    fn load(&self) -> anyhow::Result<Presented> {
        Ok(Presented {
            authorization: self.authorization.header()?,
            identity: self
                .certificate
                .as_ref()
                .map(ClientCertificate::load)
                .transpose()?,
        })
    }
}

pub(super) struct ClientCertificate {
    certificate: Pem,
    key: Pem,
}

impl ClientCertificate {
    pub(super) fn read(user: &User, directory: &Path) -> anyhow::Result<Option<Self>> {
        match (user.certificate(directory)?, user.key(directory)?) {
            (Some(certificate), Some(key)) => Ok(Some(Self { certificate, key })),
            (None, None) => Ok(None),
            _ => bail!("client-certificate and client-key must be set together"),
        }
    }

    pub(super) fn load(&self) -> anyhow::Result<Identity> {
        Ok(Identity {
            cert_pem: text(&self.certificate)?,
            key_pem: text(&self.key)?,
        })
    }
}

/// The source of the `Authorization` header.
pub(super) enum Authorization {
    None,
    Fixed(HeaderValue),
    TokenFile(PathBuf),
}

impl Authorization {
    pub(super) fn read(user: &User, directory: &Path) -> anyhow::Result<Self> {
        for (field, is_absent) in [
            ("exec", user.exec.is_none()),
            ("auth-provider", user.auth_provider.is_none()),
            ("as", user.impersonate.is_empty()),
        ] {
            ensure!(is_absent, "{field} isn't supported");
        }
        if !user.token_file.is_empty() {
            return Ok(Self::TokenFile(directory.join(&user.token_file)));
        }
        if !user.token.is_empty() {
            return Ok(Self::Fixed(secret(&format!("Bearer {}", user.token))?));
        }
        if !user.username.is_empty() {
            let pair = format!("{}:{}", user.username, user.password);
            return Ok(Self::Fixed(secret(&format!("Basic {}", STANDARD.encode(pair)))?));
        }
        Ok(Self::None)
    }

    pub(super) fn header(&self) -> anyhow::Result<Option<HeaderValue>> {
        Ok(match self {
            Self::None => None,
            Self::Fixed(value) => Some(value.clone()),
            Self::TokenFile(path) => {
                let token = read_file(path)?;
                Some(secret(&format!("Bearer {}", token.trim()))?)
            }
        })
    }
}

fn secret(text: &str) -> anyhow::Result<HeaderValue> {
    let mut value = HeaderValue::from_bytes(text.as_bytes())
        .context("the credentials aren't a valid HTTP header value")?;
    value.set_sensitive(true);
    Ok(value)
}

/// Returns PEM text. Files are read for each connection, so that a renewed certificate is used.
pub(super) fn text(pem: &Pem) -> anyhow::Result<String> {
    match pem {
        Pem::Text(text) => Ok(text.clone()),
        Pem::File(path) => read_file(path),
    }
}

fn read_file(path: &Path) -> anyhow::Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("failed to read {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::{Credentials, Path};

    #[test]
    fn a_host_gets_the_credentials_of_its_most_specific_name() {
        let text = "{current-context: c, contexts: [{name: c, context: {user: rest}}], users: [
            {name: 'a.shop.svc:8443', user: {token: port}}, {name: a.shop.svc, user: {token: host}},
            {name: '*.svc', user: {token: domain}}, {name: rest, user: {token: rest}}]}";
        let credentials = Credentials::parse(text, Path::new("/")).expect("valid");
        for (host, header) in [
            ("a.shop.svc:8443", "Bearer port"),
            ("a.shop.svc:443", "Bearer host"),
            ("b.shop.svc:443", "Bearer domain"),
            ("b.shop.svc:8443", "Bearer rest"),
        ] {
            let presented = credentials.for_host(host).expect("no files");
            assert_eq!(presented.authorization.expect("a header"), header, "{host}");
        }
    }
}
