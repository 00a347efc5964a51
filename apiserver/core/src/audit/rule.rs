//! A rule of an audit policy, and the requests that it matches. An empty list matches everything.

use super::Level;
use crate::authorization::Subject;
use apiserver_objects_core::request_info::RequestInfo;
use serde::Deserialize;

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Rule {
    pub level: Level,
    #[serde(default)]
    pub users: Vec<String>,
    #[serde(default)]
    pub user_groups: Vec<String>,
    #[serde(default)]
    pub verbs: Vec<String>,
    #[serde(default)]
    pub resources: Vec<GroupResources>,
    #[serde(default)]
    pub namespaces: Vec<String>,
    #[serde(default, rename = "nonResourceURLs")]
    pub non_resource_urls: Vec<String>,
    #[serde(default)]
    pub omit_stages: Vec<String>,
    pub omit_managed_fields: Option<bool>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct GroupResources {
    pub group: String,
    pub resources: Vec<String>,
    pub resource_names: Vec<String>,
}

impl Rule {
    pub fn is_for_resources(&self) -> bool {
        !self.resources.is_empty() || !self.namespaces.is_empty()
    }

    pub fn matches(&self, user: Subject<'_>, info: &RequestInfo) -> bool {
        empty_or_any(&self.users, |name| name == user.name)
            && empty_or_any(&self.user_groups, |group| user.in_group(group))
            && empty_or_any(&self.verbs, |verb| *verb == info.verb)
            && self.matches_target(info)
    }

    fn matches_target(&self, info: &RequestInfo) -> bool {
        if self.is_for_resources() {
            return info.is_resource_request
                && empty_or_any(&self.namespaces, |namespace| *namespace == info.namespace)
                && empty_or_any(&self.resources, |group| group.matches(info));
        }
        empty_or_any(&self.non_resource_urls, |pattern| {
            match pattern.strip_suffix('*') {
                _ if info.is_resource_request => false,
                Some(start) => info.path.starts_with(start),
                None => info.path == *pattern,
            }
        })
    }
}

impl GroupResources {
    fn matches(&self, info: &RequestInfo) -> bool {
        let resource = info.resource.as_str();
        let subresource = info.subresource.as_str();
        let named = |pattern: &String| match pattern.split_once('/') {
            None => pattern == "*" || (pattern == resource && subresource.is_empty()),
            Some((first, second)) => {
                let any_first = first == "*";
                let any_second = second == "*";
                (any_first && !subresource.is_empty() || first == resource)
                    && (any_second || second == subresource)
            }
        };
        (self.group == "*" || self.group == info.api_group)
            && empty_or_any(&self.resource_names, |name| *name == info.name)
            && empty_or_any(&self.resources, named)
    }
}

fn empty_or_any<T>(list: &[T], matches: impl Fn(&T) -> bool) -> bool {
    list.is_empty() || list.iter().any(matches)
}
