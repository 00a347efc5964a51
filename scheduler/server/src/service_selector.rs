//! An index of the selectors of Services, in which a pod finds its Services by its labels.

use k8s_openapi::api::core::v1::Service;
use kubeclient::Index;
use scheduler_core::{Labels, PodInfo, Selector};

/// How many labels of a Service's selector are indexed.
const INDEXED_LABELS: usize = 4;
/// Ends the index value under which a Service is found.
const END: char = '\n';

/// What the scheduler keeps of a Service.
pub(crate) struct ServiceSelector {
    namespace: String,
    selector: Selector,
}

impl ServiceSelector {
    pub(crate) fn new(service: Service) -> Self {
        let labels = service.spec.and_then(|spec| spec.selector);
        Self {
            namespace: service.metadata.namespace.unwrap_or_default(),
            selector: Selector::from_labels(labels.unwrap_or_default()),
        }
    }

    /// The values of the index form a trie: a path is the namespace, followed by the selector's
    /// labels in order.
    pub(crate) fn paths(&self) -> Vec<String> {
        let mut path = self.namespace.clone();
        let mut paths = Vec::new();
        for label in self.selector.requirements.iter().take(INDEXED_LABELS) {
            path = extended(&path, &label.key, &label.values.concat());
            paths.push(path.clone());
        }
        if !paths.is_empty() {
            paths.push(format!("{path}{END}"));
        }
        paths
    }
}

fn extended(path: &str, key: &str, value: &str) -> String {
    format!("{path},{key}={value}")
}

/// Returns the paths of the trie that consist of some of `labels`.
fn paths_within(namespace: &str, labels: &Labels, exists: impl Fn(&str) -> bool) -> Vec<String> {
    let mut paths = vec![namespace.to_owned()];
    for (key, value) in labels {
        let longer = paths.iter().map(|path| extended(path, key, value));
        let longer: Vec<String> = longer.filter(|path| exists(path)).collect();
        paths.extend(longer);
    }
    paths.split_off(1)
}

/// Returns the selectors of the Services that select `pod`.
pub(crate) fn selecting(services: &Index<ServiceSelector>, pod: &PodInfo) -> Vec<Selector> {
    let paths = paths_within(&pod.namespace, &pod.labels, |path| services.count(path) > 0);
    let found = paths
        .iter()
        .flat_map(|path| services.get(&format!("{path}{END}")));
    found
        .filter(|service| service.selector.matches(&pod.labels))
        .map(|service| service.selector.clone())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{END, Labels, Selector, ServiceSelector, paths_within};
    use std::cell::Cell;
    use std::collections::BTreeMap;

    #[test]
    fn a_pod_finds_its_services_without_visiting_the_others() {
        let labels = |text: &str| -> Labels {
            let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
            pairs
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .collect()
        };
        let own = ["a=1", "a=1,c=1", "a=1,b=1,c=1,d=1,e=1", "e=1"];
        let others = (2..1000).map(|number| format!("a=1,b={number}"));
        let mut index: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for text in others.chain([String::new()]).chain(own.map(str::to_owned)) {
            let service = ServiceSelector {
                namespace: "shop".to_owned(),
                selector: Selector::from_labels(labels(&text)),
            };
            for path in service.paths() {
                index.entry(path).or_default().push(text.clone());
            }
        }
        let lookups = Cell::new(0);
        let exists = |path: &str| {
            lookups.set(lookups.get() + 1);
            index.contains_key(path)
        };
        let pod = labels("a=1,b=1,c=1,d=1,e=1");
        let paths = paths_within("shop", &pod, exists);
        let found = paths.iter().filter_map(|path| index.get(&format!("{path}{END}")));
        assert_eq!(found.flatten().map(String::as_str).collect::<Vec<_>>(), own);
        assert!(lookups.get() < 20, "{lookups:?}");
        assert!(paths_within("other", &pod, exists).is_empty());
    }
}
