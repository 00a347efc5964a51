//! Creates, lists and revokes tokens in the cluster.
//!
//! A token is stored as a bootstrap token Secret, as in kubeadm. A token for a server or store member has a
//! second Secret with the encrypted key files that such machines share. Only that token may read the second
//! Secret, and both Secrets are deleted together.

use crate::bundle::Bundle;
use crate::named_files::NamedFiles;
use crate::permissions::{self, JOINERS, SYSTEM, create};
use crate::token::Token;
use anyhow::{Context as _, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::{Timestamp, ToSpan as _};
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, DeleteParams, ListParams};
use serde_json::json;
use std::path::Path;
use support::Random;
use trireme_config::api::{is_status, with_retries};
use trireme_config::pki::{EXTERNAL, SHARED, SHARED_BY_STORES, VOUCHED};
use trireme_config::saved::server_of;
use trireme_host::files;

/// Upstream's name prefix for bootstrap token Secrets.
const SECRETS: &str = "bootstrap-token-";
/// Name prefix of the Secret that holds the encrypted key files for a joining server or store member.
const SHARED_SECRETS: &str = "trireme-join-";
const BUNDLE: &str = "bundle";
/// The groups that clients belong to when they authenticate with a server token or a store member token.
const SERVERS: &str = "system:bootstrappers:trireme:servers";
const STORES: &str = "system:bootstrappers:trireme:stores";

/// The kind of machine that may join with a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenRole {
    Node,
    Server,
    Store,
}

impl TokenRole {
    fn group(self) -> &'static str {
        match self {
            Self::Node => JOINERS,
            Self::Server => SERVERS,
            Self::Store => STORES,
        }
    }

    /// Returns the key files that this kind of machine receives.
    fn files(self) -> &'static [&'static str] {
        match self {
            Self::Node => &[],
            Self::Server => &SHARED,
            Self::Store => &SHARED_BY_STORES,
        }
    }

    pub fn word(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Server => "server",
            Self::Store => "store",
        }
    }
}

/// Where the files for joining machines come from.
pub struct Source<'a> {
    /// Directory with the cluster's keys.
    pub pki: &'a Path,
    /// Configuration file of the server.
    pub server: String,
}

/// Creates a token that is valid for `hours`. `source` is needed for servers and store members.
///
/// # Errors
/// Fails if the API server rejects the request, or a key is missing.
pub async fn put(
    client: &kube::Client,
    random: &Random,
    token: &Token,
    right: TokenRole,
    hours: u32,
    source: Option<&Source<'_>>,
) -> anyhow::Result<()> {
    let expiration = Timestamp::now()
        .checked_add(i64::from(hours).hours())?
        .strftime("%Y-%m-%dT%H:%M:%SZ")
        .to_string();
    let name = format!("{SECRETS}{}", token.id);
    let secrets: Api<Secret> = Api::namespaced(client.clone(), SYSTEM);
    let object = json!({
        "metadata": {"name": name, "namespace": SYSTEM},
        "type": "bootstrap.kubernetes.io/token",
        "stringData": {
            "token-id": token.id,
            "token-secret": token.secret,
            "expiration": expiration,
            "usage-bootstrap-authentication": "true",
            "usage-bootstrap-signing": "true",
            "auth-extra-groups": right.group(),
        },
    });
    create::<Secret>(&secrets, object).await?;
    let (Some(key), Some(source)) = (&token.key, source) else {
        return Ok(());
    };
    let owner = with_retries(|| secrets.get(&name)).await?.metadata.uid;
    let owners = json!([{"apiVersion": "v1", "kind": "Secret", "name": name, "uid": owner}]);
    let bundle = bundle(right, source)?.seal(key, &token.id, random)?;
    let shared = format!("{SHARED_SECRETS}{}", token.id);
    let object = json!({
        "metadata": {"name": shared, "namespace": SYSTEM, "ownerReferences": owners},
        "data": {BUNDLE: STANDARD.encode(bundle)},
    });
    create::<Secret>(&secrets, object).await?;
    let rules =
        json!([{"apiGroups": [""], "resources": ["secrets"], "resourceNames": [shared], "verbs": ["get"]}]);
    let user = format!("system:bootstrap:{}", token.id);
    let subjects = json!([{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": user}]);
    permissions::grant_role(client, &shared, &owners, &rules, &subjects).await
}

fn bundle(right: TokenRole, source: &Source<'_>) -> anyhow::Result<Bundle> {
    let read = |name: &&str| anyhow::Ok(((*name).to_owned(), files::read(&source.pki.join(name))?));
    let more = EXTERNAL
        .iter()
        .chain([&VOUCHED])
        .filter(|name| right == TokenRole::Server && source.pki.join(name).exists());
    Ok(Bundle {
        files: right
            .files()
            .iter()
            .chain(more)
            .map(read)
            .collect::<anyhow::Result<_>>()?,
        server: source.server.clone(),
        named: match right {
            TokenRole::Server => crate::named_files::collect(&server_of(&source.server)?, Path::new("/"))?,
            TokenRole::Node | TokenRole::Store => NamedFiles::default(),
        },
    })
}

/// Downloads the files for a joining machine, with its token.
///
/// # Errors
/// Fails if the token is for another kind of machine, or has expired.
pub async fn fetch(client: &kube::Client, token: &Token, right: TokenRole) -> anyhow::Result<Bundle> {
    let word = right.word();
    let Some(key) = &token.key else {
        bail!("this token is for nodes; create one with `trireme token create --{word}`");
    };
    let secrets: Api<Secret> = Api::namespaced(client.clone(), SYSTEM);
    let secret =
        match with_retries(|| async { secrets.get(&format!("{SHARED_SECRETS}{}", token.id)).await }).await {
            Ok(secret) => secret,
            Err(error) if is_status(&error, 401) => {
                bail!("the token has expired or was revoked; create one with `trireme token create --{word}`")
            }
            Err(error) => return Err(error.context("failed to get the servers' shared keys")),
        };
    let data = secret.data.unwrap_or_default();
    let sealed = data.get(BUNDLE).context("the servers' shared keys are missing")?;
    let bundle = Bundle::open(&sealed.0, key, &token.id)?;
    if let Some(missing) = right
        .files()
        .iter()
        .find(|name| !bundle.files.contains_key(**name))
    {
        tracing::debug!(
            missing,
            "the shared keys lack a file, so they belong to another kind of token"
        );
        bail!("this token is for members of the store; create one with `trireme token create --{word}`");
    }
    Ok(bundle)
}

/// A token's metadata for listing, without its secret.
pub struct Listed {
    pub id: String,
    pub right: String,
    pub expiration: String,
}

/// Lists all tokens of the cluster.
pub async fn list(client: &kube::Client) -> anyhow::Result<Vec<Listed>> {
    let secrets: Api<Secret> = Api::namespaced(client.clone(), SYSTEM);
    let tokens = ListParams::default().fields("type=bootstrap.kubernetes.io/token");
    let found = with_retries(|| secrets.list(&tokens)).await?;
    let listed = found.items.into_iter().map(|secret| {
        let data = secret.data.unwrap_or_default();
        let text = |key: &str| {
            let value = data
                .get(key)
                .map(|value| String::from_utf8_lossy(&value.0).into_owned());
            value.unwrap_or_default()
        };
        let groups = text("auth-extra-groups");
        let known = [TokenRole::Node, TokenRole::Server, TokenRole::Store];
        let right = known
            .iter()
            .find(|right| groups.split(',').any(|group| group.trim() == right.group()));
        Listed {
            id: text("token-id"),
            right: right.map_or(groups.clone(), |right| right.word().to_owned()),
            expiration: text("expiration"),
        }
    });
    Ok(listed.collect())
}

/// Revokes a token immediately.
///
/// # Errors
/// Fails if the token doesn't exist, or the API server rejects the request.
pub async fn delete(client: &kube::Client, id: &str) -> anyhow::Result<()> {
    // Accept a complete token as well as an id.
    let id = id.split('.').next().unwrap_or(id);
    let secrets: Api<Secret> = Api::namespaced(client.clone(), SYSTEM);
    let name = format!("{SECRETS}{id}");
    let params = DeleteParams::default();
    if !delete_existing(|| secrets.get(&name), || secrets.delete(&name, &params)).await? {
        bail!("there is no token {id}; `trireme token list` lists them");
    }
    Ok(())
}

/// Deletes an object, and returns whether it existed. The deletion's status can't tell that: an attempt may
/// take effect despite an error, and then the retry gets 404.
async fn delete_existing<T, U, G, D>(get: impl Fn() -> G, delete: impl Fn() -> D) -> anyhow::Result<bool>
where
    G: Future<Output = kube::Result<T>>,
    D: Future<Output = kube::Result<U>>,
{
    let was_seen = match with_retries(get).await {
        Err(error) if is_status(&error, 404) => return Ok(false),
        // A role may grant `delete` without `get`.
        Err(error) if is_status(&error, 403) => false,
        response => response.map(|_| true)?,
    };
    match with_retries(delete).await {
        Err(error) if is_status(&error, 404) => Ok(was_seen),
        response => response.map(|_| true),
    }
}

#[cfg(test)]
mod tests {
    use super::delete_existing;
    use kube::core::Status;
    use std::cell::Cell;

    /// Deletes through a server that responds with `codes`, in this order.
    async fn delete(codes: &[u16]) -> Option<bool> {
        let sent = Cell::new(0_usize);
        let request = || {
            std::future::ready(match codes[sent.replace(sent.get() + 1)] {
                200 => Ok(()),
                code => Err(kube::Error::Api(
                    Status::failure("failed", "").with_code(code).boxed(),
                )),
            })
        };
        delete_existing(request, request).await.ok()
    }

    #[tokio::test(start_paused = true)]
    async fn a_deletion_with_a_lost_response_succeeds_and_an_unknown_token_is_reported() {
        assert_eq!(delete(&[200, 200]).await, Some(true));
        assert_eq!(delete(&[200, 504, 404]).await, Some(true));
        assert_eq!(delete(&[503, 404]).await, Some(false));
        assert_eq!(delete(&[200, 403]).await, None);
        assert_eq!(delete(&[403, 200]).await, Some(true));
        assert_eq!(delete(&[403, 404]).await, Some(false));
    }
}
