//! Names outside the cluster's zone that the administrator defines, in the keys `hosts` and `aliases` of the
//! ConfigMap `kube-system/kube-dns`.

use crate::names::{SUBDOMAIN_MAX, is_dns1123_label};
use std::collections::BTreeMap;
use std::net::IpAddr;

pub(super) const HOSTS: &str = "hosts";
pub(super) const ALIASES: &str = "aliases";
/// The longest chain of aliases that a query follows, as in CoreDNS.
pub const MAX_ALIASES: usize = 11;

/// Entries by their name in lower case. A name that begins with `*.` stands for all names below the rest.
#[derive(Debug, Clone, Default)]
pub struct CustomNames(BTreeMap<String, Entry>);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry {
    Addresses(Vec<IpAddr>),
    Alias(String),
}

/// Why a host or an alias is invalid.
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
    #[error("{ALIASES}: {0} leads into a loop, or through more than {MAX_ALIASES} aliases")]
    Loop(String),
}

impl CustomNames {
    /// Returns the valid entries, and the mistakes in the others.
    pub fn parse(data: &BTreeMap<String, String>, domain: &str) -> (Self, Vec<CustomNameError>) {
        let mut names = Self::default();
        let mut mistakes = Vec::new();
        for (number, words) in lines(data, HOSTS) {
            let Some(address) = words[0].parse::<IpAddr>().ok().filter(|_| words.len() > 1) else {
                mistakes.push(CustomNameError::NotAHost(number));
                continue;
            };
            for host in &words[1..] {
                mistakes.extend(names.add_host(host, address, domain).err());
            }
        }
        for (number, words) in lines(data, ALIASES) {
            mistakes.extend(match words[..] {
                [alias, target] => names.add_alias(alias, target, domain).err(),
                _ => Some(CustomNameError::NotAnAlias(number)),
            });
        }
        let endless = names
            .0
            .iter()
            .filter(|(_, entry)| names.is_endless(entry, domain));
        let endless: Vec<String> = endless.map(|(alias, _)| alias.clone()).collect();
        for alias in endless {
            names.0.remove(&alias);
            mistakes.push(CustomNameError::Loop(alias));
        }
        (names, mistakes)
    }

    fn add_host(&mut self, host: &str, address: IpAddr, domain: &str) -> Result<(), CustomNameError> {
        let entry = self.0.entry(pattern(host, domain)?);
        if let Entry::Addresses(all) = entry.or_insert(Entry::Addresses(Vec::new())) {
            all.push(address);
        }
        Ok(())
    }

    fn add_alias(&mut self, alias: &str, target: &str, domain: &str) -> Result<(), CustomNameError> {
        let alias = pattern(alias, domain)?;
        if self.0.contains_key(&alias) {
            return Err(CustomNameError::Repeated(alias));
        }
        self.0.insert(alias, Entry::Alias(name(target)?));
        Ok(())
    }

    fn is_endless(&self, first: &Entry, domain: &str) -> bool {
        let mut chain = std::iter::successors(Some(first), |entry| match entry {
            Entry::Alias(target) if !is_within(target, domain) => {
                self.find(&target.split('.').collect::<Vec<_>>())
            }
            _ => None,
        });
        matches!(chain.nth(MAX_ALIASES), Some(Entry::Alias(_)))
    }

    /// Returns the entry of exactly this name, or else that of the longest wildcard.
    pub fn find(&self, labels: &[&str]) -> Option<&Entry> {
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
    let words = |line: &'a str| {
        line.split('#')
            .take(1)
            .flat_map(str::split_whitespace)
            .collect::<Vec<_>>()
    };
    let text = data.get(key).map_or("", String::as_str);
    (1..)
        .zip(text.lines().map(words))
        .filter(|(_, words)| !words.is_empty())
}

fn name(text: &str) -> Result<String, CustomNameError> {
    let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    if name.len() > SUBDOMAIN_MAX || !name.split('.').all(is_dns1123_label) || name.parse::<IpAddr>().is_ok()
    {
        return Err(CustomNameError::NotAName(format!("{text:.SUBDOMAIN_MAX$}")));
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
