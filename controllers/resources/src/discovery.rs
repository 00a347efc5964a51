//! API discovery: finds the resources that the API server serves.
//! They change with CRDs and aggregated API servers.

use controllers_runtime::object::ResourceType;
use http::header::ACCEPT;
use kube::Client;
use kube::api::ListParams;
use kube::core::{ObjectList, PartialObjectMeta};
use serde::Deserialize;
use serde_json::Value;

const AGGREGATED: &str =
    "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json";
const PAGE: u32 = 1000;

/// A resource, in the version the server prefers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Discovered {
    pub resource: ResourceType,
    pub namespaced: bool,
    pub verbs: Vec<String>,
    /// Whether the resource has the subresource `scale`.
    pub has_scale: bool,
}

impl Discovered {
    pub fn can(&self, verb: &str) -> bool {
        self.verbs.iter().any(|have| have == verb)
    }
}

/// All discovered resources, and the group versions that couldn't be read because an aggregated
/// API server is down.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resources {
    pub all: Vec<Discovered>,
    pub failed: Vec<String>,
}

impl Resources {
    /// The resource of a kind in any version. As upstream, the kind may also be in lower case.
    pub fn by_kind(&self, group: &str, kind: &str) -> Option<&Discovered> {
        let in_group = || self.all.iter().filter(|found| found.resource.group == group);
        in_group()
            .find(|found| found.resource.kind == kind)
            .or_else(|| in_group().find(|found| found.resource.kind.to_lowercase() == kind))
    }

    pub fn failed_groups(&self) -> impl Iterator<Item = &str> {
        self.failed.iter().map(|version| group_of_version(version))
    }
}

/// The group of an `apiVersion`.
pub fn group_of_version(api_version: &str) -> &str {
    api_version.split_once('/').map_or("", |(group, _)| group)
}

/// Lists all served resources. With aggregated discovery, this takes two requests.
///
/// # Errors
/// Fails if the API server can't be reached or its response is invalid.
pub async fn discover(client: &Client) -> Result<Resources, kube::Error> {
    let mut resources = Resources::default();
    for root in ["/api", "/apis"] {
        let response = get(client, root).await?;
        if response["kind"] == "APIGroupDiscoveryList" {
            let list: GroupList = serde_json::from_value(response).map_err(kube::Error::SerdeError)?;
            aggregated(list, &mut resources);
        } else {
            for version in preferred(&response) {
                let path = if version.contains('/') {
                    format!("/apis/{version}")
                } else {
                    format!("/api/{version}")
                };
                match get(client, &path).await {
                    Ok(list) => legacy(&version, &list, &mut resources),
                    Err(_) => resources.failed.push(version),
                }
            }
        }
    }
    resources.all.sort();
    Ok(resources)
}

/// Lists the metadata of a resource's objects from the API server, in `namespace`, or in all namespaces if
/// `namespace` is empty. The list is empty if the resource no longer exists or can't be listed. It is read in
/// pages, and has only what `keep` returns.
///
/// # Errors
/// Fails if the request fails for another reason.
pub async fn list_metadata<T>(
    client: &Client,
    found: &Discovered,
    namespace: &str,
    keep: impl Fn(PartialObjectMeta) -> Option<T>,
) -> Result<Vec<T>, kube::Error> {
    let mut kept = Vec::new();
    let mut params = ListParams::default().limit(PAGE);
    loop {
        let request = found.resource.requests(namespace).list_metadata(&params);
        let request = request.map_err(kube::Error::BuildRequest)?;
        let next = match client.request::<ObjectList<PartialObjectMeta>>(request).await {
            Ok(page) => {
                kept.extend(page.items.into_iter().filter_map(&keep));
                page.metadata.continue_
            }
            Err(kube::Error::Api(status)) if status.code == 404 || status.code == 405 => {
                return Ok(Vec::new());
            }
            // A full store is compacted every few seconds, so starting again might never end.
            // The error's token continues at a newer revision, which misses no object that exists throughout.
            Err(kube::Error::Api(status)) if status.code == 410 => {
                let token = status.metadata.as_ref().and_then(|list| list.continue_.clone());
                Some(
                    token
                        .filter(|token| !token.is_empty())
                        .ok_or(kube::Error::Api(status))?,
                )
            }
            Err(error) => return Err(error),
        };
        params.continue_token = next.filter(|token| !token.is_empty());
        if params.continue_token.is_none() {
            return Ok(kept);
        }
    }
}

async fn get(client: &Client, path: &str) -> Result<Value, kube::Error> {
    let request = http::Request::get(path)
        .header(ACCEPT, AGGREGATED)
        .body(Vec::new())
        .map_err(kube::Error::HttpError)?;
    client.request(request).await
}

#[derive(Deserialize)]
struct GroupList {
    #[serde(default)]
    items: Vec<Group>,
}

#[derive(Deserialize)]
struct Group {
    metadata: kube::core::ObjectMeta,
    #[serde(default)]
    versions: Vec<Version>,
}

#[derive(Deserialize)]
struct Version {
    version: String,
    #[serde(default)]
    freshness: Option<String>,
    #[serde(default)]
    resources: Vec<ResourceDiscovery>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ResourceDiscovery {
    resource: String,
    response_kind: Option<Kind>,
    scope: String,
    verbs: Option<Vec<String>>,
    #[serde(default)]
    subresources: Vec<Subresource>,
}

#[derive(Deserialize)]
struct Subresource {
    subresource: String,
}

#[derive(Deserialize)]
struct Kind {
    #[serde(default)]
    kind: String,
}

fn aggregated(list: GroupList, resources: &mut Resources) {
    for group in list.items {
        let name = group.metadata.name.unwrap_or_default();
        // Versions are listed in order of preference, so the first one that has a resource wins.
        for version in group.versions {
            if version.freshness.as_deref() == Some("Stale") {
                resources.failed.push(format!("{name}/{}", version.version));
                // These are the last known resources of a server that is down. They can't be listed.
                continue;
            }
            for listed in version.resources {
                let found = Discovered {
                    resource: ResourceType {
                        group: name.clone(),
                        version: version.version.clone(),
                        kind: listed.response_kind.map(|kind| kind.kind).unwrap_or_default(),
                        plural: listed.resource,
                    },
                    namespaced: listed.scope == "Namespaced",
                    verbs: listed.verbs.unwrap_or_default(),
                    has_scale: listed.subresources.iter().any(|one| one.subresource == "scale"),
                };
                add(found, resources);
            }
        }
    }
}

fn add(found: Discovered, resources: &mut Resources) {
    let known = resources.all.iter().any(|have| {
        have.resource.group == found.resource.group && have.resource.plural == found.resource.plural
    });
    if !known {
        resources.all.push(found);
    }
}

/// Returns the group versions in a legacy `APIVersions` or `APIGroupList`, with each group's
/// preferred version first.
fn preferred(response: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    if let Some(versions) = response["versions"].as_array() {
        return versions.iter().filter_map(text).collect();
    }
    let mut all = Vec::new();
    for group in response["groups"].as_array().into_iter().flatten() {
        let first = text(&group["preferredVersion"]["groupVersion"]);
        let others = group["versions"].as_array().into_iter().flatten();
        let others = others.filter_map(|version| text(&version["groupVersion"]));
        let mut versions: Vec<String> = first.iter().cloned().collect();
        versions.extend(others.filter(|version| Some(version) != first.as_ref()));
        all.extend(versions);
    }
    all
}

fn legacy(group_version: &str, list: &Value, resources: &mut Resources) {
    let (group, version) = group_version.split_once('/').unwrap_or(("", group_version));
    let all = || list["resources"].as_array().into_iter().flatten();
    for listed in all() {
        let text = |field: &str| listed[field].as_str().unwrap_or_default().to_owned();
        let plural = text("name");
        if plural.contains('/') {
            continue;
        }
        let verbs = listed["verbs"].as_array().into_iter().flatten();
        let scale = format!("{plural}/scale");
        let found = Discovered {
            has_scale: all().any(|other| other["name"] == scale),
            resource: ResourceType {
                group: group.to_owned(),
                version: version.to_owned(),
                kind: text("kind"),
                plural,
            },
            namespaced: listed["namespaced"] == true,
            verbs: verbs
                .filter_map(|verb| verb.as_str().map(str::to_owned))
                .collect(),
        };
        add(found, resources);
    }
}

#[cfg(test)]
mod tests {
    use super::{Client, Discovered, ResourceType, Resources, aggregated, list_metadata};
    use k8s_openapi::api::core::v1::ConfigMap;
    use kube::client::Body;
    use serde_json::json;

    #[tokio::test]
    async fn a_list_is_read_in_pages_and_outlasts_a_compaction() {
        let server = tower::service_fn(|request: http::Request<Body>| {
            let query = request.uri().query().unwrap();
            assert!(query.contains("limit=1000"), "{query}");
            let page =
                |name, next| json!({"metadata": {"continue": next}, "items": [{"metadata": {"name": name}}]});
            let (code, body) = match query.split_once("continue=") {
                None => (200, page("a", "old")),
                Some((_, "old")) => (410, json!({"code": 410, "metadata": {"continue": "new"}})),
                Some(_) => (200, page("b", "")),
            };
            let body = Body::from(body.to_string().into_bytes());
            std::future::ready(http::Response::builder().status(code).body(body))
        });
        let found = Discovered {
            resource: ResourceType::for_kind::<ConfigMap>(),
            namespaced: true,
            verbs: Vec::new(),
            has_scale: false,
        };
        let client = Client::new(server, "default");
        let names = list_metadata(&client, &found, "shop", |object| object.metadata.name).await;
        assert_eq!(names.unwrap(), ["a", "b"]);
    }

    #[test]
    fn a_stale_version_has_failed_and_offers_no_resources() {
        let version = |name: &str, freshness: &str| {
            let listed = json!({"resource": "boats", "scope": "Namespaced", "verbs": null,
                "subresources": [{"subresource": "scale"}]});
            json!({"version": name, "freshness": freshness, "resources": [listed]})
        };
        let group = json!({"metadata": {"name": "example.com"}, "versions": [version("v2", "Stale"), version("v1", "Current")]});
        let mut resources = Resources::default();
        aggregated(
            serde_json::from_value(json!({"items": [group]})).unwrap(),
            &mut resources,
        );
        assert_eq!(resources.failed, ["example.com/v2"]);
        let found: Vec<_> = resources
            .all
            .iter()
            .map(|found| (found.resource.version.as_str(), found.has_scale))
            .collect();
        assert_eq!(found, [("v1", true)]);
    }
}
