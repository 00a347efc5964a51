use super::*;

fn catalog() -> Catalog {
    Catalog::new(&Registry::built_in())
}

#[test]
fn the_documents_list_what_upstream_serves() {
    let catalog = catalog();
    let groups = catalog.group_list();
    assert_eq!(groups["groups"][0]["name"], "apiregistration.k8s.io");
    let autoscaling = catalog.group("autoscaling").unwrap();
    assert_eq!(autoscaling["preferredVersion"]["groupVersion"], "autoscaling/v2");
    assert_eq!(autoscaling["versions"].as_array().unwrap().len(), 2);
    assert!(catalog.group("").is_none());
    assert!(catalog.resource_list("apps", "v2").is_none());
}

#[test]
fn resource_lists_have_sub_resources_and_storage_hashes() {
    let list = catalog().resource_list("", "v1").unwrap();
    assert_eq!(list["groupVersion"], "v1");
    let entries = list["resources"].as_array().unwrap();
    let named = |name: &str| entries.iter().find(|e| e["name"] == name).unwrap();
    assert_eq!(named("pods")["storageVersionHash"], "xPOwRZ+Yhw8=");
    assert_eq!(named("pods")["shortNames"], json!(["po"]));
    let eviction = named("pods/eviction");
    assert_eq!(
        (&eviction["group"], &eviction["version"]),
        (&json!("policy"), &json!("v1"))
    );
    assert!(named("pods/status").get("group").is_none());
    assert!(named("bindings").get("storageVersionHash").is_none());
}

#[test]
fn aggregated_documents_hold_every_group_once() {
    let catalog = catalog();
    let core = catalog.aggregated(AggregatedVersion::V2, true);
    assert_eq!(core["apiVersion"], "apidiscovery.k8s.io/v2");
    assert_eq!(core["items"].as_array().unwrap().len(), 1);
    let groups = catalog.aggregated(AggregatedVersion::V2beta1, false);
    let versions: usize = groups["items"]
        .as_array()
        .unwrap()
        .iter()
        .map(|g| g["versions"].as_array().unwrap().len())
        .sum();
    assert_eq!(versions, 21);
    let document = Document::new(&groups);
    assert_eq!(
        document.etag,
        Document::new(&catalog.aggregated(AggregatedVersion::V2beta1, false)).etag
    );
}

#[test]
fn custom_groups_follow_by_name() {
    let mut registry = Registry::built_in();
    let mut custom = (**registry.lookup("apps", "v1", "deployments").unwrap()).clone();
    custom.gvr = apiserver_objects_core::GroupVersionResource::new("example.com", "v1", "toys");
    custom.kind = "Toy".to_owned();
    custom.custom = true;
    let mut older = custom.clone();
    older.gvr.version = "v1beta1".to_owned();
    registry.insert(older);
    registry.insert(custom);
    let catalog = Catalog::new(&registry);
    let last = catalog.groups.last().unwrap();
    assert_eq!(last.name, "example.com");
    assert_eq!(last.versions[0].version, "v1");
    let item = &catalog.aggregated(AggregatedVersion::V2, false)["items"][20];
    assert_eq!(
        item["versions"][0]["resources"][0]["responseKind"]["group"],
        "example.com"
    );
}

#[test]
fn an_unavailable_aggregated_version_is_listed_as_stale() {
    let catalog = Catalog::with_stale(&Registry::built_in(), [("wardle.example.com", "v1")]);
    let list = catalog.aggregated(AggregatedVersion::V2, false);
    let groups = list["items"].as_array().unwrap();
    let stale = groups
        .iter()
        .filter(|group| group["versions"][0]["freshness"] == "Stale");
    let names: Vec<&Value> = stale.map(|group| &group["metadata"]["name"]).collect();
    assert_eq!(names, ["wardle.example.com"]);
    assert!(catalog.group("wardle.example.com").is_some());
}

#[test]
fn api_services_order_their_groups_and_versions() {
    let remotes = [("a.test", "v1"), ("b.test", "v1"), ("b.test", "v1alpha1")];
    let mut prioritized = Catalog::with_stale(&Registry::built_in(), remotes);
    prioritized.prioritize(|group, version| match (group, version) {
        ("a.test", _) | ("b.test", "v1") => Some(Priority { group: 1, version: 1 }),
        ("b.test", _) => Some(Priority {
            group: 20_000,
            version: 2,
        }),
        _ => None,
    });
    let names = |catalog: Catalog| {
        let groups = catalog.groups.into_iter().filter(|group| !group.name.is_empty());
        groups.map(|group| group.name).collect::<Vec<_>>()
    };
    let group = prioritized.group("b.test").unwrap();
    assert_eq!(group["preferredVersion"]["version"], "v1alpha1");
    let mut expected = names(catalog());
    expected.insert(1, "b.test".to_owned());
    expected.push("a.test".to_owned());
    assert_eq!(names(prioritized), expected);
}

#[test]
fn an_aggregated_server_describes_its_resources_unless_it_is_unsure() {
    let document = json!({"kind": "APIGroupDiscoveryList", "items": [{"metadata": {"name": "a.io"}, "versions": [
        {"version": "v1", "resources": [{"resource": "toys", "verbs": ["get"]}, 7]},
        {"version": "v2", "freshness": "Stale"}]}]});
    let resources = super::described_resources(&document, "a.io", "v1").expect("described");
    let mut catalog = Catalog::with_stale(&Registry::built_in(), [("a.io", "v2")]);
    catalog.describe("a.io", "v1", resources);
    let all = catalog.aggregated(super::AggregatedVersion::V2, false);
    let group = all["items"]
        .as_array()
        .and_then(|groups| groups.last())
        .expect("a group");
    let toys = json!({"resource": "toys", "verbs": ["get"], "responseKind": {"group": "", "version": "", "kind": ""}});
    assert_eq!(
        group["versions"],
        json!([{"version": "v2", "freshness": "Stale"}, {"version": "v1", "freshness": "Current", "resources": [toys]}])
    );
    assert_eq!(super::described_resources(&document, "a.io", "v2"), None);
    assert_eq!(
        super::described_resources(&json!({"kind": "APIGroupList"}), "a.io", "v1"),
        None
    );
}
