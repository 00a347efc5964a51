//! Upstream's `EncryptionConfiguration`: which keys encrypt which resources.
//!
//! Follows apiserver/pkg/server/options/encryptionconfig (Kubernetes 1.36). No error contains a key.

use super::cipher::{Algorithm, Key};
use apiserver_core::GroupResource;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde::de::IgnoredAny;

/// The length of the shortest key in base64, without padding.
const SHORTEST_KEY: usize = 22;

/// Why an `EncryptionConfiguration` can't be used.
#[derive(Debug, thiserror::Error)]
pub enum ProvidersError {
    /// The parser's message, without anything that may be a key.
    #[error("{0}")]
    Syntax(String),
    #[error("the file isn't a valid EncryptionConfiguration of apiserver.config.k8s.io/v1")]
    Malformed,
    #[error("{field}: {problem}")]
    Field { field: String, problem: String },
}

/// The rules of an `EncryptionConfiguration`, in their order. The default has none.
#[derive(Clone, Default)]
pub struct EncryptionProviders(Vec<Rule>);

#[derive(Clone)]
struct Rule {
    resources: Vec<Pattern>,
    /// The key for new values, or `None` if the first provider is `identity`.
    writing: Option<Key>,
    reading: Vec<Key>,
}

/// An entry of `resources`. `None` stands for `*`.
#[derive(Debug, Clone)]
struct Pattern {
    resource: Option<String>,
    group: Option<String>,
}

/// Why an entry of `resources` is invalid.
#[derive(Debug, thiserror::Error)]
enum PatternError {
    #[error("use '*.' for all resources of the core group, or '*.*' for all resources")]
    BareWildcard,
    #[error("expected a resource in lower case, such as `secrets` or `widgets.example.com`")]
    InvalidResource,
    #[error("a resource can't be combined with all groups")]
    AllGroups,
    #[error("the Events of this group are stored as `events`; name that resource instead")]
    EventsGroup,
}

impl EncryptionProviders {
    /// Parses an `EncryptionConfiguration` in YAML or JSON.
    ///
    /// # Errors
    /// When the document is invalid, or names a KMS provider.
    pub fn parse(text: &str) -> Result<Self, ProvidersError> {
        let document: Document =
            yaml::from_slice_strict(text.as_bytes()).map_err(|error| without_keys(&error))?;
        let kind = (document.api_version.as_str(), document.kind.as_str());
        if !matches!(
            kind,
            ("apiserver.config.k8s.io/v1", "EncryptionConfiguration") | ("v1", "EncryptionConfig")
        ) {
            return Err(ProvidersError::Malformed);
        }
        required("resources", &document.resources)?;
        let rules = document.resources.iter().enumerate();
        let rules = rules.map(|(index, entry)| Rule::new(&format!("resources[{index}]"), entry));
        rules.collect::<Result<_, _>>().map(Self)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the key that encrypts new values of `resource`. The first rule that matches decides.
    pub(super) fn writing(&self, resource: &GroupResource) -> Option<&Key> {
        let mut rules = self.0.iter();
        let rule = rules.find(|rule| rule.resources.iter().any(|pattern| pattern.matches(resource)))?;
        rule.writing.as_ref()
    }

    /// Describes which resources are encrypted. The text changes with that choice, but not with the keys.
    pub(super) fn choice(&self) -> String {
        let rules = self
            .0
            .iter()
            .map(|rule| (&rule.resources, rule.writing.is_some()));
        format!("{:?}", rules.into_iter().collect::<Vec<_>>())
    }

    /// Returns the keys of all rules. A value names its key, so its resource needn't be known to decrypt it.
    pub(super) fn reading(&self) -> impl Iterator<Item = &Key> {
        self.0.iter().flat_map(|rule| &rule.reading)
    }
}

impl Rule {
    fn new(field: &str, entry: &Entry) -> Result<Self, ProvidersError> {
        required(&format!("{field}.resources"), &entry.resources)?;
        required(&format!("{field}.providers"), &entry.providers)?;
        let mut rule = Self {
            resources: Vec::new(),
            writing: None,
            reading: Vec::new(),
        };
        for (index, text) in entry.resources.iter().enumerate() {
            let pattern = Pattern::parse(text);
            let pattern = pattern
                .map_err(|problem| invalid(&format!("{field}.resources[{index}]"), &problem.to_string()))?;
            rule.resources.push(pattern);
        }
        for (index, provider) in entry.providers.iter().enumerate() {
            let keys = provider.keys(&format!("{field}.providers[{index}]"))?;
            if index == 0 {
                rule.writing = keys.first().cloned();
            }
            rule.reading.extend(keys);
        }
        Ok(rule)
    }
}

impl Pattern {
    fn parse(text: &str) -> Result<Self, PatternError> {
        let (resource, group) = text.split_once('.').unwrap_or((text, ""));
        if text == "*" {
            return Err(PatternError::BareWildcard);
        }
        if resource.is_empty() || text.contains(char::is_uppercase) {
            return Err(PatternError::InvalidResource);
        }
        if group == "*" && resource != "*" {
            return Err(PatternError::AllGroups);
        }
        if group == "events.k8s.io" {
            return Err(PatternError::EventsGroup);
        }
        let named = |part: &str| (part != "*").then(|| part.to_owned());
        Ok(Self {
            resource: named(resource),
            group: named(group),
        })
    }

    fn matches(&self, of: &GroupResource) -> bool {
        self.resource.as_ref().is_none_or(|name| *name == of.resource)
            && self.group.as_ref().is_none_or(|name| *name == of.group)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Document {
    api_version: String,
    kind: String,
    #[serde(default)]
    resources: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    #[serde(default)]
    resources: Vec<String>,
    #[serde(default)]
    providers: Vec<Provider>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Provider {
    aescbc: Option<Keys>,
    aesgcm: Option<Keys>,
    secretbox: Option<Keys>,
    identity: Option<IgnoredAny>,
    kms: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Keys {
    #[serde(default)]
    keys: Vec<NamedSecret>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NamedSecret {
    name: String,
    secret: String,
}

impl Provider {
    /// Returns the provider's keys. `identity` has none.
    fn keys(&self, field: &str) -> Result<Vec<Key>, ProvidersError> {
        if self.kms.is_some() {
            let problem = "KMS isn't supported; use aescbc, aesgcm or secretbox";
            return Err(invalid(&format!("{field}.kms"), problem));
        }
        let given = [
            (Algorithm::AesCbc, &self.aescbc),
            (Algorithm::AesGcm, &self.aesgcm),
            (Algorithm::Secretbox, &self.secretbox),
        ];
        let mut given = given
            .into_iter()
            .filter_map(|(algorithm, keys)| Some((algorithm, keys.as_ref()?)));
        let (algorithm, Keys { keys }) = match (given.next(), given.next(), &self.identity) {
            (None, _, Some(_)) => return Ok(Vec::new()),
            (Some(only), None, None) => only,
            _ => {
                let problem = "expected exactly one of aescbc, aesgcm, secretbox and identity";
                return Err(invalid(field, problem));
            }
        };
        let field = format!("{field}.{}.keys", algorithm.name());
        required(&field, keys)?;
        let key = |(index, NamedSecret { name, secret }): (usize, &NamedSecret)| {
            required(&format!("{field}[{index}].name"), name.as_bytes())?;
            // Go's decoder skips line breaks, which a block scalar ends with.
            let secret = STANDARD.decode(secret.replace(['\r', '\n'], "")).ok();
            let key = secret.and_then(|secret| Key::new(algorithm, name, &secret));
            key.ok_or_else(|| {
                let problem = format!("expected {} in base64", algorithm.key_lengths());
                invalid(&format!("{field}[{index}].secret"), &problem)
            })
        };
        keys.iter().enumerate().map(key).collect()
    }
}

/// The parser quotes no values. But with a missing space, as in `{secret:KEY}`, a key is part of
/// a field's name.
fn without_keys(error: &yaml::Error) -> ProvidersError {
    let text = error.to_string();
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !matches!(c, '+' | '/'));
    let keys = words.filter(|word| word.len() >= SHORTEST_KEY);
    ProvidersError::Syntax(keys.fold(text.clone(), |text, key| text.replace(key, "…")))
}

fn required<T>(field: &str, items: &[T]) -> Result<(), ProvidersError> {
    if items.is_empty() {
        return Err(invalid(field, "must not be empty"));
    }
    Ok(())
}

fn invalid(field: &str, problem: &str) -> ProvidersError {
    ProvidersError::Field {
        field: field.to_owned(),
        problem: problem.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::EncryptionProviders;
    use apiserver_core::GroupResource;

    const SECRET: &str = "MDEyMzQ1Njc4OWFiY2RlZg==";

    fn parse(rules: &str) -> Result<EncryptionProviders, String> {
        let head = "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration";
        let rules = rules.replace("KEYS", &format!("{{keys: [{{name: a, secret: {SECRET}}}]}}"));
        EncryptionProviders::parse(&format!("{head}\nresources: [{rules}]"))
            .map_err(|error| error.to_string())
    }

    #[test]
    fn the_first_matching_rule_and_its_first_provider_decide() {
        let providers = parse(
            "{resources: [events, '*.batch'], providers: [{identity: {}}, {aescbc: KEYS}]}, \
             {resources: ['*.', widgets.example.com], providers: [{aesgcm: KEYS}]}",
        );
        let providers = providers.expect("valid");
        for (group, resource, is_encrypted) in [
            ("", "events", false),
            ("batch", "jobs", false),
            ("", "configmaps", true),
            ("example.com", "widgets", true),
            ("example.com", "gadgets", false),
            ("apps", "deployments", false),
        ] {
            let key = providers.writing(&GroupResource::new(group, resource));
            assert_eq!(key.is_some(), is_encrypted, "{resource}");
        }
    }

    #[test]
    fn errors_name_the_field_and_never_a_key() {
        for (rule, expected) in [
            (
                "{resources: [secrets], providers: [{kms: {name: a}}]}",
                "providers[0].kms: KMS isn't",
            ),
            (
                "{resources: [secrets], providers: [{secretbox: KEYS}]}",
                "keys[0].secret: expected 32 bytes",
            ),
            (
                "{resources: [secrets], providers: [{aescbc: KEYS, identity: {}}]}",
                "exactly one",
            ),
            (
                "{resources: [secrets], providers: [{aescbc: {}}]}",
                "aescbc.keys: must not be empty",
            ),
            (
                "{resources: [Secrets], providers: [{aescbc: KEYS}]}",
                "resources[0].resources[0]",
            ),
            ("{resources: ['*'], providers: [{aescbc: KEYS}]}", "use '*.'"),
            ("{resources: [secrets]}", "providers: must not be empty"),
            (
                "{resources: [secrets], providers: [{aes: KEYS}]}",
                "line 3: resources[0].providers[0]: unknown field `aes`",
            ),
            (
                "{resources: [secrets], providers: [{aescbc: MDEyMzQ1Njc4OWFiY2RlZg==}]}",
                "providers[0].aescbc: expected a map",
            ),
            (
                "{providers: [{aescbc: {keys: [{secret:MDEyMzQ1Njc4OWFiY2RlZg==}]}}]}",
                "line 3",
            ),
        ] {
            let error = parse(rule).err().expect(rule);
            assert!(error.contains(expected) && !error.contains(SECRET), "{error}");
        }
    }
}
