//! Adds, renames and removes the cluster, the user and the context of one name in a parsed kubeconfig.
//!
//! Everything else is preserved, also the fields that the user has added to these entries, such as a namespace.

use anyhow::bail;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};

const LISTS: [&str; 3] = ["clusters", "users", "contexts"];
const CURRENT: &str = "current-context";
const CA: &str = "certificate-authority-data";
const CERTIFICATE: &str = "client-certificate-data";
const KEY: &str = "client-key-data";
/// Kubeconfig keys whose values aren't strings.
const TYPED_KEYS: [&str; 5] = [
    "colors",
    "disable-compression",
    "extension",
    "insecure-skip-tls-verify",
    "provideClusterInfo",
];

/// Keys that conflict with the CA and the credentials that we write. They are removed from our entry.
const REPLACED_KEYS: [&str; 10] = [
    "auth-provider",
    "certificate-authority",
    "client-certificate",
    "client-key",
    "exec",
    "insecure-skip-tls-verify",
    "password",
    "token",
    "tokenFile",
    "username",
];

/// The top-level map of a kubeconfig, or a map in it.
pub type Mapping = Map<String, Value>;

/// The address of a cluster and the credentials of its user. They are secret, so it doesn't implement `Debug`.
pub struct Entry {
    /// The name of the context, the cluster and the user.
    pub name: String,
    pub url: String,
    pub ca_pem: String,
    pub cert_pem: String,
    pub key_pem: String,
}

impl Entry {
    /// Returns the entry of this name, if the kubeconfig itself has all its parts.
    pub fn read(config: &Mapping, name: &str) -> Option<Self> {
        let cluster = &find(config, "clusters", name)?["cluster"];
        let user = &find(config, "users", name)?["user"];
        let pem = |data: &Value| String::from_utf8(STANDARD.decode(data.as_str()?).ok()?).ok();
        Some(Self {
            name: name.to_owned(),
            url: cluster["server"].as_str()?.to_owned(),
            ca_pem: pem(&cluster[CA])?,
            cert_pem: pem(&user[CERTIFICATE])?,
            key_pem: pem(&user[KEY])?,
        })
    }

    /// Adds the entry, or replaces that of its name.
    ///
    /// # Errors
    /// Fails if one of the kubeconfig's lists has another type.
    pub fn write(&self, config: &mut Mapping) -> anyhow::Result<()> {
        if config.is_empty() {
            *config = mapping([("apiVersion", "v1".into()), ("kind", "Config".into())]);
        }
        let name = self.name.as_str();
        let data = |pem: &str| Value::from(STANDARD.encode(pem));
        let cluster = mapping([(CA, data(&self.ca_pem)), ("server", self.url.as_str().into())]);
        let user = mapping([(CERTIFICATE, data(&self.cert_pem)), (KEY, data(&self.key_pem))]);
        let context = mapping([("cluster", name.into()), ("user", name.into())]);
        put(config, "clusters", "cluster", name, cluster)?;
        put(config, "users", "user", name, user)?;
        put(config, "contexts", "context", name, context)
    }
}

/// Whether the value of this key isn't a string.
pub fn is_typed(key: &str) -> bool {
    TYPED_KEYS.contains(&key)
}

/// Returns the cluster, the user and the context of this name.
pub fn named<'a>(config: &'a Mapping, name: &str) -> [Option<&'a Value>; 3] {
    LISTS.map(|list| find(config, list, name))
}

/// Whether this is the current context.
pub fn is_selected(config: &Mapping, name: &str) -> bool {
    config.get(CURRENT).is_some_and(|current| *current == *name)
}

/// Makes this the current context.
pub fn select(config: &mut Mapping, name: &str) {
    config.insert(CURRENT.into(), name.into());
}

/// Removes the entries of this name. If it was the current context, that is cleared, as minikube and kind do.
/// Returns whether it was.
pub fn remove(config: &mut Mapping, name: &str) -> bool {
    for list in LISTS {
        if let Some(Value::Array(entries)) = config.get_mut(list) {
            entries.retain(|entry| entry["name"] != *name);
        }
    }
    let was_selected = is_selected(config, name);
    if was_selected {
        select(config, "");
    }
    was_selected
}

/// Returns the settings of the cluster `name`, and of the cluster of the context `name`.
pub fn clusters<'a>(config: &'a Mapping, name: &'a str) -> impl Iterator<Item = &'a Value> {
    let context_cluster =
        find(config, "contexts", name).and_then(|entry| entry["context"]["cluster"].as_str());
    let names = [name].into_iter().chain(context_cluster);
    names.filter_map(move |name| Some(&find(config, "clusters", name)?["cluster"]))
}

/// Whether the cluster or the context `name` leads to another cluster. Ours may get another port or another
/// CA, but not both between two writes of its entry.
pub fn is_of_another(config: &Mapping, name: &str, url: &str, ca_pem: Option<&str>) -> bool {
    let ca = ca_pem.map(|pem| STANDARD.encode(pem));
    clusters(config, name)
        .any(|cluster| cluster["server"] != *url && ca.as_ref().is_none_or(|ca| cluster[CA] != *ca))
}

/// Gives the entries of this name an unused one, and returns it.
pub fn set_aside(config: &mut Mapping, name: &str) -> Option<String> {
    let unused = (1..u32::MAX)
        .map(|number| format!("{name}.replaced-{number}"))
        .find(|name| named(config, name) == [None; 3])?;
    rename(config, name, &unused);
    Some(unused)
}

/// Returns a kubeconfig with only the entries of this name, and those that lead to `url`. Unless `is_ours`, the name
/// is another cluster's, whose user is left out. The current context stays, so that no other takes its place.
pub fn excerpt(config: &Mapping, name: &str, url: &str, is_ours: bool) -> Mapping {
    let kept = |list: &str, is_kept: &dyn Fn(&Value) -> bool| -> Vec<Value> {
        let entries = config.get(list).and_then(Value::as_array).into_iter().flatten();
        entries.filter(|entry| is_kept(entry)).cloned().collect()
    };
    let is_own = |context: &Value| {
        let cluster = context["context"]["cluster"].as_str().unwrap_or_default();
        find(config, "clusters", cluster).is_some_and(|entry| entry["cluster"]["server"] == *url)
            || (is_ours && cluster == name)
    };
    let contexts = kept("contexts", &|entry| entry["name"] == *name || is_own(entry));
    let clusters = kept("clusters", &|entry| {
        let is_used = |context: &Value| context["context"]["cluster"] == entry["name"];
        entry["name"] == *name || contexts.iter().any(is_used)
    });
    let users = kept("users", &|entry| {
        let is_used = |context: &Value| is_own(context) && context["context"]["user"] == entry["name"];
        (is_ours && entry["name"] == *name) || contexts.iter().any(is_used)
    });
    let mut excerpt = mapping([
        ("apiVersion", "v1".into()),
        ("kind", "Config".into()),
        ("clusters", clusters.into()),
        ("users", users.into()),
        ("contexts", contexts.into()),
    ]);
    excerpt.extend(
        config
            .get(CURRENT)
            .map(|current| (CURRENT.to_owned(), current.clone())),
    );
    excerpt
}

fn find<'a>(config: &'a Mapping, list: &str, name: &str) -> Option<&'a Value> {
    config
        .get(list)?
        .as_array()?
        .iter()
        .find(|entry| entry["name"] == *name)
}

fn rename(config: &mut Mapping, old: &str, new: &str) {
    let replace = |value: Option<&mut Value>| {
        if let Some(value) = value.filter(|value| value.as_str() == Some(old)) {
            *value = new.into();
        }
    };
    replace(config.get_mut(CURRENT));
    for list in LISTS {
        for entry in config
            .get_mut(list)
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten()
        {
            for pointer in ["/name", "/context/cluster", "/context/user"] {
                replace(entry.pointer_mut(pointer));
            }
        }
    }
}

fn put(config: &mut Mapping, list: &str, key: &str, name: &str, value: Mapping) -> anyhow::Result<()> {
    let entries = config.entry(list).or_insert(Value::Array(Vec::new()));
    if entries.is_null() {
        *entries = Value::Array(Vec::new());
    }
    let Value::Array(entries) = entries else {
        bail!("the kubeconfig's `{list}` is not a list")
    };
    match entries.iter_mut().find(|entry| entry["name"] == *name) {
        Some(old) => match &mut old[key] {
            Value::Object(old) => {
                old.retain(|key, _| !REPLACED_KEYS.contains(&key.as_str()));
                old.extend(value);
            }
            other => *other = value.into(),
        },
        None => entries.push(mapping([("name", name.into()), (key, value.into())]).into()),
    }
    Ok(())
}

fn mapping<const N: usize>(entries: [(&str, Value); N]) -> Mapping {
    entries
        .into_iter()
        .map(|(key, value)| (key.into(), value))
        .collect()
}
