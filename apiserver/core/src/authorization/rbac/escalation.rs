//! Prevents users from granting permissions that they don't have.
//! Follows `rbac/validation/policy_comparator.go`.
//!
//! A rule grants the cross product of its lists. The check iterates over that product in nested loops without
//! storing it. Each loop keeps only the user's rules that cover the values chosen so far. Both the work and
//! the size of the result are limited.

use super::Rule;
use super::rule::{has, url_matches};

/// The most combinations of verb, group, resource and name in one role.
/// The default role `admin` has fewer than 1,000.
const MAX_PERMISSIONS: usize = 1_000_000;
/// The maximum number of string comparisons in one escalation check, where every 64 bytes count as one
/// comparison. This bounds the work if the user's own rules are large.
const MAX_COMPARISONS: usize = 50_000_000;
/// The search stops once the list of missing permissions reaches about this many bytes.
const MAX_REPORT_BYTES: usize = 32 * 1024;

/// Compares the rules of a user with those of a role they want to write or bind.
#[derive(Debug)]
pub struct EscalationCheck<'a> {
    owned: &'a [Rule],
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Escalation {
    /// The permissions that the user lacks. A long list is truncated.
    #[error("attempting to grant RBAC permissions not currently held:{}", lines(.0))]
    NotHeld(Vec<Rule>),
    #[error("the rules have more than {MAX_PERMISSIONS} combinations of verb, group, resource and name")]
    TooManyPermissions,
    #[error("checking the rules against those of the user takes more than {MAX_COMPARISONS} comparisons")]
    TooManyComparisons,
}

impl<'a> EscalationCheck<'a> {
    pub fn new(owned: &'a [Rule]) -> Self {
        Self { owned }
    }

    /// # Errors
    /// Fails if the user's rules don't cover all of `wanted`, or if the check exceeds a limit.
    pub fn confirm(&self, wanted: &[Rule]) -> Result<(), Escalation> {
        if wanted.iter().map(permissions).fold(0, usize::saturating_add) > MAX_PERMISSIONS {
            return Err(Escalation::TooManyPermissions);
        }
        let owned: Vec<&Rule> = self.owned.iter().collect();
        let mut search = Search::default();
        wanted.iter().try_for_each(|rule| search.rule(&owned, rule))?;
        if search.missing.is_empty() {
            Ok(())
        } else {
            Err(search.not_held())
        }
    }
}

fn permissions(rule: &Rule) -> usize {
    let resources = rule.api_groups.len().saturating_mul(rule.resources.len());
    let objects = resources.saturating_mul(rule.resource_names.len().max(1));
    objects
        .saturating_add(rule.non_resource_urls.len())
        .saturating_mul(rule.verbs.len().max(1))
}

fn lines(rules: &[Rule]) -> String {
    rules
        .iter()
        .flat_map(|rule| ["\n".to_owned(), rule.to_string()])
        .collect()
}

/// Selects one of the list fields of an RBAC rule.
#[derive(Clone, Copy)]
enum List {
    Groups,
    Resources,
    Names,
    Urls,
    Verbs,
}

impl List {
    fn values(self, rule: &Rule) -> &[String] {
        match self {
            Self::Groups => &rule.api_groups,
            Self::Resources => &rule.resources,
            Self::Names => &rule.resource_names,
            Self::Urls => &rule.non_resource_urls,
            Self::Verbs => &rule.verbs,
        }
    }

    /// Whether the list `owned` covers the value `wanted`. `None` means all resource names.
    fn covers(self, owned: &[String], wanted: Option<&str>) -> bool {
        let Some(wanted) = wanted else {
            return owned.is_empty();
        };
        match self {
            Self::Groups | Self::Verbs => has(owned, wanted),
            Self::Names => owned.is_empty() || owned.iter().any(|name| name == wanted),
            Self::Urls => owned.iter().any(|url| url_matches(url, wanted)),
            Self::Resources => {
                has(owned, wanted)
                    || wanted.split_once('/').is_some_and(|(_, subresource)| {
                        owned
                            .iter()
                            .any(|owned| owned.strip_prefix("*/") == Some(subresource))
                    })
            }
        }
    }
}

#[derive(Default)]
struct Search {
    missing: Vec<Rule>,
    report_bytes: usize,
    comparisons: usize,
}

impl Search {
    fn rule(&mut self, owned: &[&Rule], wanted: &Rule) -> Result<(), Escalation> {
        let mut names: Vec<_> = wanted
            .resource_names
            .iter()
            .map(|name| Some(name.as_str()))
            .collect();
        if names.is_empty() {
            names.push(None);
        }
        for group in &wanted.api_groups {
            let owned = self.narrow(owned, List::Groups, Some(group))?;
            for resource in &wanted.resources {
                let owned = self.narrow(&owned, List::Resources, Some(resource))?;
                for &name in &names {
                    let owned = self.narrow(&owned, List::Names, name)?;
                    self.verbs(&owned, wanted, || Rule {
                        api_groups: vec![group.clone()],
                        resources: vec![resource.clone()],
                        resource_names: name.into_iter().map(str::to_owned).collect(),
                        ..Rule::default()
                    })?;
                }
            }
        }
        for url in &wanted.non_resource_urls {
            let owned = self.narrow(owned, List::Urls, Some(url))?;
            self.verbs(&owned, wanted, || Rule {
                non_resource_urls: vec![url.clone()],
                ..Rule::default()
            })?;
        }
        Ok(())
    }

    /// Records the verbs that the user lacks on one resource or URL.
    fn verbs(
        &mut self,
        owned: &[&Rule],
        wanted: &Rule,
        target: impl FnOnce() -> Rule,
    ) -> Result<(), Escalation> {
        let mut verbs = Vec::new();
        for verb in &wanted.verbs {
            if self.narrow(owned, List::Verbs, Some(verb))?.is_empty() {
                verbs.push(verb.clone());
            }
        }
        if !verbs.is_empty() {
            let rule = Rule { verbs, ..target() };
            self.report_bytes += rule.to_string().len();
            self.missing.push(rule);
        }
        if self.report_bytes > MAX_REPORT_BYTES {
            Err(self.not_held())
        } else {
            Ok(())
        }
    }

    fn narrow<'r>(
        &mut self,
        owned: &[&'r Rule],
        list: List,
        wanted: Option<&str>,
    ) -> Result<Vec<&'r Rule>, Escalation> {
        let entries: usize = owned.iter().map(|rule| list.values(rule).len().max(1)).sum();
        let each = wanted.map_or(0, str::len) / 64 + 1;
        self.comparisons = self.comparisons.saturating_add(entries.saturating_mul(each));
        if self.comparisons > MAX_COMPARISONS {
            return Err(Escalation::TooManyComparisons);
        }
        Ok(owned
            .iter()
            .copied()
            .filter(|rule| list.covers(list.values(rule), wanted))
            .collect())
    }

    fn not_held(&mut self) -> Escalation {
        let mut missing = std::mem::take(&mut self.missing);
        missing.sort_by_cached_key(Rule::to_string);
        missing.dedup();
        Escalation::NotHeld(missing)
    }
}

#[cfg(test)]
mod tests;
