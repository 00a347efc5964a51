//! What `why`, `history` and `undo` are asked about, with kinds named as for kubectl.

use crate::diagnosis::{self, Error};
use serde_json::Value;
use std::fmt;

const DISCOVERY: &str =
    "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json";

/// An empty field selects all.
#[derive(Debug, Default)]
pub struct Subject {
    pub namespace: String,
    pub group: String,
    /// What the user has typed, until [`Subject::discover`] replaces it with the plural.
    pub resource: String,
    pub name: String,
}

impl Subject {
    pub fn parse(kind: Option<&str>, name: Option<&str>) -> Result<Self, Error> {
        let words: Vec<&str> = kind
            .into_iter()
            .chain(name)
            .flat_map(|word| word.split('/'))
            .collect();
        if words.len() > 2 || words.contains(&"") {
            return Err(Error::Refused(
                "name one kind or one object, such as `pods` or `deployment/web`".to_owned(),
            ));
        }
        let word = |place: usize| words.get(place).copied().unwrap_or_default();
        Ok(Self {
            resource: word(0).to_lowercase(),
            name: word(1).to_owned(),
            ..Self::default()
        })
    }

    pub fn is_namespace(&self) -> bool {
        self.resource.is_empty() && !self.namespace.is_empty()
    }

    /// Looks the kind up among those that the server has.
    pub async fn discover(&mut self, client: &kube::Client) -> Result<(), Error> {
        if self.resource.is_empty() {
            return Ok(());
        }
        self.resolve(&groups(client).await?)
    }

    /// As in kubectl, a full name wins over a short one, and an earlier group over a later one.
    pub fn resolve(&mut self, groups: &[Value]) -> Result<(), Error> {
        let (word, suffix) = self.resource.split_once('.').unwrap_or((&self.resource, ""));
        let mut candidates = Vec::new();
        for group in groups {
            let name = text(&group["metadata"]["name"]);
            for version in items(&group["versions"]) {
                if name.starts_with(suffix) || suffix == format!("{}.{name}", text(&version["version"])) {
                    candidates.extend(items(&version["resources"]).map(|resource| (name, resource)));
                }
            }
        }
        candidates.sort_by_key(|(group, _)| *group != suffix);
        let is_word = |name: &Value| text(name).eq_ignore_ascii_case(word);
        let by_name = candidates.iter().find(|(_, resource)| {
            [
                &resource["resource"],
                &resource["singularResource"],
                &resource["responseKind"]["kind"],
            ]
            .into_iter()
            .any(is_word)
        });
        let by_short_name = || {
            candidates
                .iter()
                .find(|(_, resource)| items(&resource["shortNames"]).any(is_word))
        };
        let Some(&(group, resource)) = by_name.or_else(by_short_name) else {
            return Err(Error::Refused(format!(
                "the server doesn't have a resource type {:?}",
                self.resource
            )));
        };
        if resource["scope"] != "Namespaced" {
            self.namespace.clear();
        } else if self.namespace.is_empty() && !self.name.is_empty() {
            return Err(Error::Refused(
                "a resource cannot be retrieved by name across all namespaces".to_owned(),
            ));
        }
        self.group = group.to_owned();
        self.resource = text(&resource["resource"]).to_owned();
        Ok(())
    }

    pub fn query(&self) -> String {
        let fields = [
            ("group", &self.group),
            ("resource", &self.resource),
            ("namespace", &self.namespace),
            ("name", &self.name),
        ];
        let given = fields.iter().filter(|(_, value)| !value.is_empty());
        given
            .map(|(key, value)| format!("{key}={}", escaped(value)))
            .collect::<Vec<_>>()
            .join("&")
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slash = if self.name.is_empty() { "" } else { "/" };
        match (&*self.resource, &*self.namespace) {
            ("", "") => write!(f, "the cluster and all namespaces"),
            ("", namespace) => write!(f, "the cluster and namespace {namespace}"),
            (resource, "") => write!(f, "{resource}{slash}{}", self.name),
            (resource, namespace) => write!(f, "{resource}{slash}{} in namespace {namespace}", self.name),
        }
    }
}

/// Returns the API groups that the server has, in the aggregated form of discovery.
pub async fn groups(client: &kube::Client) -> Result<Vec<Value>, Error> {
    let mut groups = Vec::new();
    for path in ["/api", "/apis"] {
        let text = diagnosis::get(client, path, DISCOVERY).await?;
        let document: Value = serde_json::from_str(&text).map_err(|_| Error::Unsupported)?;
        groups.extend_from_slice(document["items"].as_array().ok_or(Error::Unsupported)?);
    }
    Ok(groups)
}

/// Percent-encodes a path segment or the value of a parameter.
pub fn escaped(text: &str) -> String {
    let escape = |byte: u8| match byte {
        b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    text.bytes().map(escape).collect()
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use super::{Error, Subject};
    use serde_json::json;

    fn query(line: &str, namespace: &str) -> Result<String, Error> {
        let groups = [
            ("", "nodes", "Node", "no", "Cluster"),
            ("apps", "deployments", "Deployment", "deploy", "Namespaced"),
            ("example.com", "nodes", "Node", "deployment", "Namespaced"),
        ]
        .map(|(group, plural, kind, short, scope)| {
            let resource = json!({"resource": plural, "responseKind": {"kind": kind}, "shortNames": [short], "scope": scope});
            json!({"metadata": {"name": group}, "versions": [{"version": "v1", "resources": [resource]}]})
        });
        let mut words = line.split(' ');
        let mut subject = Subject::parse(words.next(), words.next())?;
        subject.namespace = namespace.to_owned();
        subject.resolve(&groups)?;
        Ok(subject.query())
    }

    #[test]
    fn kinds_are_named_as_for_kubectl() {
        for line in [
            "deploy/web",
            "Deployment web",
            "deployments.apps/web",
            "deployment.v1.apps/web",
        ] {
            assert_eq!(
                query(line, "shop").unwrap(),
                "group=apps&resource=deployments&namespace=shop&name=web"
            );
        }
        assert_eq!(query("node/a&b", "shop").unwrap(), "resource=nodes&name=a%26b");
        assert_eq!(
            query("nodes.example", "").unwrap(),
            "group=example.com&resource=nodes"
        );
        for line in ["web", "deploy/", "/web", "no/a b", "deploy.v2.apps", "deploy/web"] {
            assert!(query(line, "").is_err(), "{line}");
        }
    }
}
