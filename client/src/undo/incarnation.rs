//! Keeps the objects of a deleted namespace out of a new one with its name, which may be another tenant's.

use super::case::Case;
use super::managers::MANAGER;
use crate::history::requests::{self, Query};
use crate::history::words;
use apiserver_core::history::ChangeType;
use std::collections::BTreeSet;

/// A namespace's own changes are few.
const MAX_CHANGES: usize = 10_000;

/// Removes the cases whose namespace has been created again since `revision`, unless an undo has done that.
/// Returns a refusal for each such namespace.
pub async fn drop_former(
    client: &kube::Client,
    cases: &mut Vec<Case>,
    revision: i64,
) -> anyhow::Result<Vec<String>> {
    let returning = cases.iter().filter(|case| case.deleted().is_some());
    let mut namespaces: BTreeSet<String> = returning.map(|case| namespace_of(case).to_owned()).collect();
    namespaces.remove("");
    let mut refusals = Vec::new();
    for namespace in namespaces {
        let query = Query {
            after: Some(revision),
            resource: "namespaces".to_owned(),
            name: namespace.clone(),
            derived: true,
            ..Query::default()
        };
        // A user who may not list namespaces gets no change, but sees nothing of a former namespace either.
        let newest_first = requests::changes(client, &query, MAX_CHANGES).await?.changes;
        let last = newest_first
            .iter()
            .find(|entry| entry.change.r#type != ChangeType::Updated);
        if let Some(creation) = last
            && creation.change.r#type == ChangeType::Created
            && !creation.change.managers.contains(MANAGER)
        {
            cases.retain(|case| namespace_of(case) != namespace);
            refusals.push(format!(
                "what was in the former namespace/{namespace}: the present one may be another tenant's ({}). \
                 To bring the former one back, delete the present one first",
                words::sentence(creation)
            ));
        }
    }
    Ok(refusals)
}

fn namespace_of(case: &Case) -> &str {
    let is_namespace = case.resource.plural == "namespaces" && case.resource.kind == "Namespace";
    if is_namespace { &case.name } else { &case.namespace }
}
