//! OpenAPI schema definitions, with types and descriptions from `k8s-openapi` and extensions from
//! `kubeschema`.
//!
//! They are generated in v3 form; the `v2` module converts them.

pub(super) use apiserver_definitions::REF;
use apiserver_definitions::with_references;
use apiserver_objects_core::resource::Resource;
use apiserver_objects_core::{GroupVersionKind, zero_values};
use jsontree::{Map, Value, json};
use kubeschema::{Field, ListKind, Scalar, Type, TypeDef};

use super::constraints;

pub(super) const LIST_META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ListMeta";
pub(super) const OBJECT_META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";
pub(super) const STATUS: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.Status";
pub(super) const DELETE_OPTIONS: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.DeleteOptions";
pub(super) const PATCH: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.Patch";
pub(super) const WATCH_EVENT: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.WatchEvent";
pub(super) const KINDS: &str = "x-kubernetes-group-version-kind";
const SELECTABLE: &str = "x-kubernetes-selectable-fields";
const QUANTITY: &str = "io.k8s.apimachinery.pkg.api.resource.Quantity";
const INT_OR_STRING: &str = "io.k8s.apimachinery.pkg.util.intstr.IntOrString";
const RAW_EXTENSION: &str = "io.k8s.apimachinery.pkg.runtime.RawExtension";
const RESOURCE_LIST: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.APIResourceList";
const BUILT_IN_PREFIXES: [&str; 4] = [
    "io.k8s.api.",
    "io.k8s.apimachinery.pkg.",
    "io.k8s.apiextensions-apiserver.pkg.",
    "io.k8s.kube-aggregator.pkg.",
];

/// OpenAPI schema definitions by name.
#[derive(Default)]
pub(super) struct Definitions {
    pub map: Map,
}

/// Returns a reference to one type, and the definitions that it needs.
pub(super) fn for_type(name: &str) -> (Value, Map) {
    let reference = json!({"$ref": format!("{REF}{name}")});
    let mut definitions = with_references(vec![name.to_owned()]);
    for (name, definition) in &mut definitions {
        // The table of constraints covers only the types of resources.
        let required = definition.get("required").cloned();
        complete(name, definition);
        if let Some(required) = required {
            definition["required"] = required;
        }
    }
    (reference, definitions)
}

/// Collects the definitions for `resources`: their kinds, lists and subresources, and the common meta types.
pub(super) fn for_resources(resources: &[&Resource]) -> Definitions {
    // List kinds and custom resources refer to `ListMeta` and `ObjectMeta`, so always include both.
    let mut wanted =
        Vec::from([STATUS, DELETE_OPTIONS, RESOURCE_LIST, LIST_META, OBJECT_META].map(str::to_owned));
    for resource in resources {
        let own = resource.gvk();
        let kinds = resource.subresources.iter().map(|sub| &sub.kind).chain([&own]);
        wanted.extend(kinds.filter_map(short_name).map(|short| full_name(&short)));
    }
    let mut out = Definitions::default();
    if resources
        .iter()
        .any(|resource| !resource.custom && resource.has_verb("watch"))
    {
        wanted.push(RAW_EXTENSION.to_owned());
        out.map.insert(WATCH_EVENT.to_owned(), watch_event());
    }
    for (name, mut definition) in with_references(wanted) {
        complete(&name, &mut definition);
        out.map.insert(name, definition);
    }
    out.map.insert(
        PATCH.to_owned(),
        json!({"type": "object", "description": "Patch is provided to give a concrete name and type to the request \
            body of a patch."}),
    );
    for resource in resources {
        if resource.custom {
            let schema = resource
                .defined_by
                .as_ref()
                .and_then(|version| version.json_schema());
            out.add_custom(resource, schema);
        } else if resource.has_verb("list") {
            out.add_list(&definition_name(&resource.gvk()), resource);
        }
    }
    out
}

/// Returns the definition of a watch's events. `k8s-openapi` has only a generic type for them.
fn watch_event() -> Value {
    let object = json!({"$ref": format!("{REF}{RAW_EXTENSION}")});
    let groups = kubeschema::discovery().groups.iter();
    let kinds = groups.flat_map(|group| {
        let versions = group.versions.iter();
        versions.map(move |version| {
            gvk_value(&GroupVersionKind::new(
                &group.name,
                &version.version,
                "WatchEvent",
            ))
        })
    });
    json!({
        "type": "object",
        "description": "Event represents a single event to a watched resource.",
        "required": ["type", "object"],
        "properties": {"type": {"type": "string", "default": ""}, "object": object},
        KINDS: kinds.into_iter().collect::<Vec<_>>(),
    })
}

impl Definitions {
    fn add_list(&mut self, item: &str, resource: &Resource) {
        let mut list = json!({
            "type": "object",
            "description": format!("{}List is a list of {}", resource.kind, resource.kind),
            "required": ["items"],
            "properties": {
                "apiVersion": self.common_field("apiVersion"),
                "kind": self.common_field("kind"),
                "metadata": {"allOf": [{"$ref": format!("{REF}{LIST_META}")}], "description": "Standard list metadata"},
                "items": {"type": "array", "items": {"$ref": format!("{REF}{item}")},
                    "description": format!("List of {}.", resource.gvr.resource)},
            },
        });
        list["x-kubernetes-group-version-kind"] = json!([gvk_value(&GroupVersionKind {
            kind: resource.list_kind.clone(),
            ..resource.gvk()
        })]);
        let name = format!("{item}List");
        if !resource.custom {
            complete(&name, &mut list);
        }
        self.map.insert(name, list);
    }

    fn add_custom(&mut self, resource: &Resource, schema: Option<Value>) {
        let name = definition_name(&resource.gvk());
        let free = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
        let mut definition = schema.filter(Value::is_object).unwrap_or(free);
        definition["x-kubernetes-group-version-kind"] = json!([gvk_value(&resource.gvk())]);
        let selectable = resource.field_rule.fields().into_iter();
        let selectable = selectable.filter(|field| !field.starts_with("metadata."));
        let selectable: Vec<Value> = selectable.map(|field| json!({"fieldPath": field})).collect();
        if !selectable.is_empty() {
            definition[SELECTABLE] = selectable.clone().into();
        }
        each_schema(&mut definition, &|schema| self.unfold(schema));
        if let Value::Object(root) = &mut definition {
            self.add_object_fields(root);
        }
        self.map.insert(name.clone(), definition);
        self.add_list(&name, resource);
        if !selectable.is_empty()
            && let Some(list) = self.map.get_mut(&format!("{name}List"))
        {
            list[SELECTABLE] = selectable.into();
        }
    }

    /// Spells out what the extensions for embedded resources and for integers or strings imply
    /// (`controller/openapi/builder`).
    fn unfold(&self, schema: &mut Map) {
        let is_on = |name: &str| schema.get(name).is_some_and(|flag| *flag == true);
        let is_embedded = is_on("x-kubernetes-embedded-resource");
        if is_on("x-kubernetes-int-or-string") && !schema.contains_key("allOf") {
            let types = || json!([{"type": "integer"}, {"type": "string"}]);
            schema.entry("anyOf").or_insert_with(types);
        }
        if is_embedded {
            self.add_object_fields(schema);
            if let Value::Array(required) = schema.entry("required").or_insert_with(|| json!([])) {
                for name in ["kind", "apiVersion"].map(Value::from) {
                    if !required.contains(&name) {
                        required.push(name);
                    }
                }
            }
        }
    }

    /// Adds the properties `apiVersion`, `kind` and `metadata`.
    fn add_object_fields(&self, schema: &mut Map) {
        let properties = schema.entry("properties").or_insert(Value::Null);
        if !properties.is_object() {
            *properties = json!({});
        }
        for field in ["apiVersion", "kind"] {
            properties[field] = self.common_field(field);
        }
        properties["metadata"] = json!({
            "allOf": [{"$ref": format!("{REF}{OBJECT_META}")}],
            "description": "Standard object's metadata",
        });
    }

    /// Returns the schema of `apiVersion` or `kind`, copied from a built-in type.
    fn common_field(&self, field: &str) -> Value {
        let built_in = self.map.get(DELETE_OPTIONS);
        built_in.map_or(Value::Null, |definition| definition["properties"][field].clone())
    }
}

pub(super) fn gvk_value(gvk: &GroupVersionKind) -> Value {
    json!({"group": gvk.group, "version": gvk.version, "kind": gvk.kind})
}

/// Returns the kind's name in the `kubeschema` table, such as `core.v1.Pod`.
fn short_name(gvk: &GroupVersionKind) -> Option<String> {
    let schema = kubeschema::schema_for(&gvk.group, &gvk.version, &gvk.kind)?;
    Some(schema.object()?.def.name.to_string())
}

/// The name of a kind's definition: `io.k8s.api.core.v1.Pod`, or `com.example.v1.Toy` for custom kinds.
pub(super) fn definition_name(gvk: &GroupVersionKind) -> String {
    match short_name(gvk) {
        Some(short) => full_name(&short),
        None => {
            let mut parts: Vec<&str> = gvk.group.split('.').collect();
            parts.reverse();
            let name = format!("{}.{}.{}", parts.join("."), gvk.version, gvk.kind);
            // A group such as `core.api.k8s.io` must not replace built-in definitions. The suffix is upstream's.
            let is_reserved = BUILT_IN_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
            if is_reserved { format!("{name}_v2") } else { name }
        }
    }
}

fn full_name(short: &str) -> String {
    match short.split('.').next() {
        Some("meta") => format!("io.k8s.apimachinery.pkg.apis.{short}"),
        Some("apiextensions") => format!("io.k8s.apiextensions-apiserver.pkg.apis.{short}"),
        Some("apiregistration") => format!("io.k8s.kube-aggregator.pkg.apis.{short}"),
        _ => format!("io.k8s.api.{short}"),
    }
}

/// Adds the `x-kubernetes-*` extensions, and gives `Quantity` and `IntOrString` the schemas that
/// clients expect.
fn complete(name: &str, definition: &mut Value) {
    let description = definition.get("description").cloned().unwrap_or_default();
    match name {
        INT_OR_STRING => {
            *definition = json!({"description": description, "format": "int-or-string",
                "oneOf": [{"type": "integer"}, {"type": "string"}]});
            return;
        }
        QUANTITY => {
            *definition =
                json!({"description": description, "oneOf": [{"type": "string"}, {"type": "number"}]});
            return;
        }
        // These types have several JSON forms, which upstream doesn't describe.
        _ if name.ends_with(".v1.JSON") || name.contains(".v1.JSONSchemaPropsOr") => {
            *definition = json!({"description": description});
            return;
        }
        _ => {}
    }
    let short: Vec<&str> = name.rsplitn(4, '.').take(3).collect();
    let short = short.iter().rev().copied().collect::<Vec<_>>().join(".");
    let Some(object) = kubeschema::builtin()
        .schema_named(&short)
        .and_then(|schema| schema.object())
    else {
        return;
    };
    add_kinds(definition, object.def);
    if object.def.atomic {
        definition["x-kubernetes-map-type"] = "atomic".into();
    }
    if !object.def.unions.is_empty() {
        definition["x-kubernetes-unions"] = object.def.unions.clone().into();
    }
    if let Some(properties) = definition.get_mut("properties").and_then(Value::as_object_mut) {
        for (name, property) in properties {
            if let Some((field, schema)) = object.field(name) {
                add_extensions(property, field);
                // Go's zero value is the default, unless the type has its own encoding.
                let is_plain = !matches!(field.ty, Type::Scalar(Scalar::Quantity | Scalar::IntOrString));
                let zero = zero_values::written_if_absent(field, schema);
                if let Some(zero) = zero.filter(|zero| is_plain && !zero.is_null()) {
                    property["default"] = zero;
                }
            }
        }
    }
    // The only bytes that upstream declares as a list.
    if short == "apiregistration.v1.APIServiceSpec" {
        definition["properties"]["caBundle"]["x-kubernetes-list-type"] = "atomic".into();
    }
    constraints::add(&short, definition);
    each_schema(definition, &wrap_reference);
}

fn add_kinds(definition: &mut Value, def: &TypeDef) {
    let kinds: Vec<Value> = def
        .kinds
        .iter()
        .filter(|kind| kind.group != "meta.k8s.io")
        .map(|kind| json!({"group": kind.group, "version": kind.version, "kind": kind.kind}))
        .collect();
    if !kinds.is_empty() {
        definition["x-kubernetes-group-version-kind"] = kinds.into();
    }
}

fn add_extensions(property: &mut Value, field: &Field) {
    match &field.ty {
        // Lists without a list type are atomic for server-side apply. Upstream marks them explicitly too.
        Type::List { kind, keys, .. } => {
            property["x-kubernetes-list-type"] = match kind {
                ListKind::Atomic => "atomic",
                ListKind::Set => "set",
                ListKind::Map => "map",
            }
            .into();
            if !keys.is_empty() {
                property["x-kubernetes-list-map-keys"] = json!(keys);
            }
        }
        Type::Map { atomic: true, .. }
        | Type::Object {
            atomic: Some(true), ..
        } => {
            property["x-kubernetes-map-type"] = "atomic".into();
        }
        _ => {}
    }
    let strategy = field.strategy;
    let names = [
        (strategy.merge, "merge"),
        (strategy.replace, "replace"),
        (strategy.retain_keys, "retainKeys"),
    ];
    let names: Vec<&str> = names
        .iter()
        .filter(|(on, _)| *on)
        .map(|(_, name)| *name)
        .collect();
    if !names.is_empty() {
        property["x-kubernetes-patch-strategy"] = names.join(",").into();
    }
    if let Some(key) = &field.merge_key {
        property["x-kubernetes-patch-merge-key"] = json!(key);
    }
}

/// Calls `change` for a schema and all nested schemas.
/// Property names aren't treated as keywords, because a property may be called `$ref`.
pub(super) fn each_schema(schema: &mut Value, change: &dyn Fn(&mut Map)) {
    let Value::Object(map) = schema else { return };
    change(map);
    for keyword in ["items", "additionalProperties", "not"] {
        if let Some(below) = map.get_mut(keyword) {
            each_schema(below, change);
        }
    }
    for keyword in ["allOf", "anyOf", "oneOf"] {
        for below in map
            .get_mut(keyword)
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten()
        {
            each_schema(below, change);
        }
    }
    for below in map
        .get_mut("properties")
        .and_then(Value::as_object_mut)
        .into_iter()
        .flatten()
    {
        each_schema(below.1, change);
    }
}

/// In OpenAPI v3, `$ref` can't have siblings, so wrap it in `allOf` if it has any.
fn wrap_reference(map: &mut Map) {
    if map.len() > 1
        && let Some(reference) = map.remove("$ref")
    {
        map.insert("allOf".to_owned(), json!([{"$ref": reference}]));
    }
}
