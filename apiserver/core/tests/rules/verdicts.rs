//! Compares our answers to writes with recorded answers of kube-apiserver.
//! `verdicts/README.md` describes the files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use apiserver_core::apply::{Writer, reset_fields, track_update};
use apiserver_core::custom::Crd;
use apiserver_core::custom::conditions::{UsedNames, update_status};
use apiserver_core::field_validation::{BodyFormat, Target, decode};
use apiserver_core::options::FieldValidation;
use apiserver_core::{ApiError, GroupVersionKind, Registry, Resource, limits, metadata, tree};
use jsontree::Value;
use serde::Deserialize;

const NOW: &str = "2026-01-02T03:04:05Z";

/// An object and the cases that change it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Group {
    definition: Option<Value>,
    object: Value,
    #[serde(default)]
    paths: BTreeMap<String, String>,
    cases: String,
}

/// An accepted write.
struct Written {
    object: Value,
    warnings: Vec<String>,
}

#[test]
fn writes_get_the_verdicts_of_kube_apiserver() {
    let folder =
        Path::new(&std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it")).join("tests/verdicts");
    let files = std::fs::read_dir(folder)
        .unwrap()
        .map(|file| file.unwrap().path());
    let files = files.filter(|file| file.extension().is_some_and(|extension| extension == "yaml"));
    let registry = Registry::built_in();
    let mut count = 0;
    let mut differences = Vec::new();
    for file in files.collect::<BTreeSet<_>>() {
        let name = file.file_stem().unwrap().to_str().unwrap();
        let groups: Vec<Group> = yaml::from_slice(&std::fs::read(&file).unwrap()).expect(name);
        let namespace = format!("verdicts-{name}");
        for group in groups {
            let resource = group.resource(&registry);
            let lines = group.cases.lines();
            for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
                let (case, recorded) = line.split_once(" => ").unwrap_or((line, "not recorded"));
                let ours = group.verdict(case, &resource, &namespace);
                count += 1;
                if ours != recorded {
                    let kind = &resource.kind;
                    differences.push(format!(
                        "{name}: {kind}: {case}\n  theirs: {recorded}\n  ours:   {ours}"
                    ));
                }
            }
        }
    }
    assert!(count > 0, "found no cases");
    let different = differences.len();
    let list = differences.join("\n");
    assert!(different == 0, "{different} of {count} verdicts differ:\n{list}");
}

impl Group {
    fn resource(&self, registry: &Registry) -> Resource {
        let kind = kind_of(&self.object);
        let Some(definition) = &self.definition else {
            return Resource::clone(registry.by_kind(&kind).expect("a built-in kind"));
        };
        let definitions = registry.by_kind(&kind_of(definition)).expect("a CRD");
        let mut definition = create(definitions, "", definition).expect("a valid CRD").object;
        update_status(&mut definition, &UsedNames::default(), NOW);
        let crd = Crd::read(Arc::new(definition.to_string().into_bytes()), None);
        let mut versions = Arc::new(crd.expect("a readable CRD")).resources().into_iter();
        let version = versions.find(|version| version.gvk() == kind);
        version.expect("the CRD serves the object's version")
    }

    /// Runs the steps of a case, and formats the answer to the last one as the recorder does.
    fn verdict(&self, case: &str, resource: &Resource, namespace: &str) -> String {
        let (steps, shown) = case.split_once(" show ").unwrap_or((case, ""));
        let mut steps: Vec<_> = steps.split(" then ").collect();
        if !steps[0].starts_with("create ") {
            steps.insert(0, "create {}");
        }
        let mut written = Written {
            object: self.object.clone(),
            warnings: Vec::new(),
        };
        for (i, step) in steps.iter().enumerate() {
            let (verb, changes) = step.split_once(' ').expect(case);
            let changes: BTreeMap<String, Value> = yaml::from_slice(changes.as_bytes()).expect(case);
            let mut sent = written.object.clone();
            for (path, value) in changes {
                set(&mut sent, &self.segments(&path), value);
            }
            let answer = match verb {
                "create" => create(resource, namespace, &sent),
                "update" => update(resource, "", &sent, &written.object),
                subresource => update(resource, subresource, &sent, &written.object),
            };
            written = match answer {
                Ok(written) => written,
                Err(error) if i + 1 == steps.len() => return refusal(&error),
                Err(error) => return format!("failed to prepare the case: {}", error.message),
            };
        }
        if shown.is_empty() {
            return "accepted".to_owned();
        }
        let values = shown.split(", ").map(|path| match path {
            "warnings" => written
                .warnings
                .clone()
                .into_iter()
                .collect::<BTreeSet<_>>()
                .into_iter()
                .collect(),
            _ => {
                let pointer = format!("/{}", self.segments(path).join("/"));
                written.object.pointer(&pointer).cloned().unwrap_or_default()
            }
        });
        format!("accepted {}", values.collect::<Value>())
    }

    /// Splits a path, after replacing a first segment that `paths` defines.
    fn segments<'a>(&'a self, path: &'a str) -> Vec<&'a str> {
        let mut segments = path.split('.');
        let first = segments.next().unwrap_or_default();
        let first = self.paths.get(first).map_or(first, String::as_str);
        first.split('.').chain(segments).collect()
    }
}

fn kind_of(object: &Value) -> GroupVersionKind {
    GroupVersionKind::from_api_version(tree::text(object, &["apiVersion"]), tree::text(object, &["kind"]))
}

/// Sets the value at a path, or removes it if `value` is null.
fn set(parent: &mut Value, path: &[&str], value: Value) {
    let [first, rest @ ..] = path else {
        *parent = value;
        return;
    };
    let removes = rest.is_empty() && value.is_null();
    match (first.parse::<usize>(), parent) {
        (Ok(index), Value::Array(items)) if removes => drop(items.remove(index)),
        (Ok(index), Value::Array(items)) => {
            items.resize(items.len().max(index + 1), Value::Null);
            set(&mut items[index], rest, value);
        }
        (_, Value::Object(fields)) if removes => drop(fields.remove(first)),
        (_, Value::Null) if removes => {}
        (_, parent) => set(&mut parent[*first], rest, value),
    }
}

fn refusal(error: &ApiError) -> String {
    let causes = error.details.iter().flat_map(|details| &details.causes);
    let causes = causes.map(|cause| format!("{} {}", cause.reason.replace("FieldValue", ""), cause.field));
    let causes: Vec<_> = causes.collect::<BTreeSet<_>>().into_iter().collect();
    if error.code == 422 && !causes.is_empty() {
        causes.join(", ")
    } else {
        error.code.to_string()
    }
}

fn decoded(resource: &Resource, sent: &Value) -> Result<Written, ApiError> {
    let target = Target {
        kind: &resource.gvk(),
        schema: resource.schema(),
        validation: FieldValidation::Warn,
    };
    let decoded = decode(sent.to_string().as_bytes(), BodyFormat::Json, target)?;
    Ok(Written {
        object: decoded.value,
        warnings: decoded.warnings,
    })
}

/// The steps of the server's `verbs/create.rs`, without admission and storage.
fn create(resource: &Resource, namespace: &str, sent: &Value) -> Result<Written, ApiError> {
    let mut written = decoded(resource, sent)?;
    let new = &mut written.object;
    let creation = metadata::Creation {
        uid: "3f0c5a52-6d1e-4b7a-9c48-2e5d7f1a8b90",
        now: NOW,
        random: [0; 5],
        namespace,
    };
    metadata::begin_create(new, resource, &creation)?;
    resource.strategy.default(new);
    resource.strategy.prepare_for_create(new);
    resource.strategy.set_timestamps(new, None, NOW);
    limits::check(new, None, resource)?;
    metadata::validate_create(new, resource)?;
    written.warnings.extend(resource.strategy.warnings(new, None));
    tree::set(new, &["metadata", "resourceVersion"], "1");
    Ok(written)
}

/// Also checks that the update ends the same if it shares its unchanged parts with the stored
/// text, as a patch does.
fn update(resource: &Resource, subresource: &str, sent: &Value, old: &Value) -> Result<Written, ApiError> {
    let written = decoded(resource, sent)?;
    let mut owned = old.clone();
    track_update(
        resource.schema(),
        None,
        &mut owned,
        &writer("creator", resource, ""),
    );
    let text = owned.to_string();
    let [parsed, stored] =
        [jsontree::parse, jsontree::parse_lazily].map(|read| read(text.as_bytes()).expect("JSON"));
    let [whole, shared] = [
        (written.object.clone(), &parsed),
        (sharing(&written.object, &stored), &stored),
    ]
    .map(|(new, old)| {
        let changed = change(resource, subresource, new, old, Some("updater"))?;
        Ok::<_, ApiError>((changed.object, changed.warnings))
    });
    assert_eq!(shared, whole, "{sent}");
    let mut changed = change(resource, subresource, written.object, old, None)?;
    changed.warnings.extend(written.warnings);
    Ok(changed)
}

/// Returns `value` with the parts of `old` in place of equal ones.
fn sharing(value: &Value, old: &Value) -> Value {
    match value {
        _ if value == old => old.clone(),
        Value::Object(map) => map
            .iter()
            .map(|(name, below)| (name.clone(), sharing(below, &old[name])))
            .collect(),
        Value::Array(items) => items
            .iter()
            .enumerate()
            .map(|(index, item)| sharing(item, &old[index]))
            .collect(),
        _ => value.clone(),
    }
}

fn writer<'a>(manager: &'a str, resource: &Resource, subresource: &'a str) -> Writer<'a> {
    Writer {
        manager,
        api_version: "v1",
        subresource,
        now: NOW,
        reset: reset_fields(resource, subresource),
    }
}

/// The steps of the server's `verbs/write.rs`, without admission and storage.
/// Fields are tracked if there is a `manager`.
fn change(
    resource: &Resource,
    subresource: &str,
    mut object: Value,
    old: &Value,
    manager: Option<&str>,
) -> Result<Written, ApiError> {
    let new = &mut object;
    metadata::begin_update(new, old, resource)?;
    resource.strategy.default_update(new, old);
    if let Some(manager) = manager {
        track_update(
            resource.schema(),
            Some(old),
            new,
            &writer(manager, resource, subresource),
        );
    }
    if subresource.is_empty() {
        resource.strategy.prepare_for_update(new, old);
    } else {
        resource
            .strategy
            .prepare_for_subresource_update(subresource, new, old);
    }
    resource.strategy.set_timestamps(new, Some(old), NOW);
    limits::check(new, Some(old), resource)?;
    metadata::validate_change(new, old, resource, subresource)?;
    let warnings = match subresource {
        "status" => resource.strategy.status_warnings(new, old),
        _ => resource.strategy.warnings(new, Some(old)),
    };
    Ok(Written { object, warnings })
}
