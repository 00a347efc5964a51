//! Names outside the cluster's zone that the administrator defines, in the keys `hosts` and `aliases` of the ConfigMap
//! `kube-system/kube-dns`.

use kuberules::names::is_dns1123_label;
use std::collections::BTreeMap;
use std::net::IpAddr;

const HOSTS: &str = "hosts";
const ALIASES: &str = "aliases";
const MAX_NAME: usize = 253;

/// Entries by their name in lower case. A name that begins with `*.` stands for all names below the rest.
#[derive(Debug, Clone, Default)]
pub(super) struct CustomNames(BTreeMap<String, Entry>);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Entry {
    Addresses(Vec<IpAddr>),
    Alias(String),
}

/// Why the hosts or aliases are invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CustomNameError {
    #[error("{HOSTS}: line {0} isn't an IP address followed by names")]
    NotAHost(usize),
    #[error("{ALIASES}: line {0} isn't a name followed by its target")]
    NotAnAlias(usize),
    #[error("{0:?} isn't a DNS name")]
    NotAName(String),
    #[error("{0} is in the cluster's domain; create a Service for it")]
    InCluster(String),
    #[error("{ALIASES}: {0} is defined twice")]
    Repeated(String),
    #[error("{ALIASES}: {0} is an alias of itself")]
    Loop(String),
}

impl CustomNames {
    pub(super) fn parse(data: &BTreeMap<String, String>, domain: &str) -> Result<Self, CustomNameError> {
        let mut names = Self::default();
        for (number, words) in lines(data, HOSTS) {
            let address = words[0].parse().ok().filter(|_| words.len() > 1);
            let address = address.ok_or(CustomNameError::NotAHost(number))?;
            for word in &words[1..] {
                let entry = names.0.entry(pattern(word, domain)?);
                if let Entry::Addresses(all) = entry.or_insert(Entry::Addresses(Vec::new())) {
                    all.push(address);
                }
            }
        }
        for (number, words) in lines(data, ALIASES) {
            let [alias, target] = words[..] else {
                return Err(CustomNameError::NotAnAlias(number));
            };
            if names
                .0
                .insert(pattern(alias, domain)?, Entry::Alias(name(target)?))
                .is_some()
            {
                return Err(CustomNameError::Repeated(alias.to_owned()));
            }
        }
        for entry in names.0.values() {
            if let Entry::Alias(target) = entry
                && !is_within(target, domain)
                && names.find(&Vec::from_iter(target.split('.'))) == Some(entry)
            {
                return Err(CustomNameError::Loop(target.clone()));
            }
        }
        Ok(names)
    }

    /// Returns the entry of exactly this name, or else that of the longest wildcard.
    pub(super) fn find(&self, labels: &[&str]) -> Option<&Entry> {
        if self.0.is_empty() {
            return None;
        }
        let name = labels.join(".");
        let wildcard = |(at, _)| self.0.get(&format!("*{}", &name[at..]));
        self.0
            .get(&name)
            .or_else(|| name.match_indices('.').find_map(wildcard))
    }
}

/// Returns the number and the words of each line that has more than a comment.
fn lines<'a>(data: &'a BTreeMap<String, String>, key: &str) -> impl Iterator<Item = (usize, Vec<&'a str>)> {
    let words = |line: &'a str| Vec::from_iter(line.split('#').take(1).flat_map(str::split_whitespace));
    let text = data.get(key).map_or("", String::as_str);
    (1..)
        .zip(text.lines().map(words))
        .filter(|(_, words)| !words.is_empty())
}

fn name(text: &str) -> Result<String, CustomNameError> {
    let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    if name.len() > MAX_NAME || !name.split('.').all(is_dns1123_label) || name.parse::<IpAddr>().is_ok() {
        return Err(CustomNameError::NotAName(format!("{text:.MAX_NAME$}")));
    }
    Ok(name)
}

fn pattern(text: &str, domain: &str) -> Result<String, CustomNameError> {
    let pattern = match text.strip_prefix("*.") {
        Some(parent) => format!("*.{}", name(parent)?),
        None => name(text)?,
    };
    if is_within(&pattern, domain) {
        return Err(CustomNameError::InCluster(pattern));
    }
    Ok(pattern)
}

fn is_within(name: &str, domain: &str) -> bool {
    name.strip_suffix(domain)
        .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}
