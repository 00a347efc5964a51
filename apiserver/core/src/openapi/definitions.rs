//! OpenAPI schema definitions, with types and descriptions from `k8s-openapi` and extensions from `kubeschema`.
//!
//! They are generated in v3 form; the `v2` module converts them.

use std::collections::BTreeMap;

use k8s_openapi::schemars::generate::SchemaSettings;
use k8s_openapi::schemars::{JsonSchema, Schema, SchemaGenerator};
use kubeschema::{Field, ListKind, Scalar, Type, TypeDef};
use serde_json::{Map, Value, json};

use super::constraints;
use crate::resource::Resource;
use crate::{GroupVersionKind, zero_values};

pub(super) const REF: &str = "#/components/schemas/";
pub(super) const LIST_META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ListMeta";
pub(super) const OBJECT_META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";
pub(super) const STATUS: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.Status";
pub(super) const DELETE_OPTIONS: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.DeleteOptions";
pub(super) const PATCH: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.Patch";
const QUANTITY: &str = "io.k8s.apimachinery.pkg.api.resource.Quantity";
const INT_OR_STRING: &str = "io.k8s.apimachinery.pkg.util.intstr.IntOrString";

type Definer = fn(&mut SchemaGenerator) -> Schema;

/// Registers the top-level types of requests and responses. The types that they reference are included automatically.
macro_rules! roots {
    ($($package:literal => $($path:ident)::+: $($name:ident),+;)+) => {
        fn roots() -> BTreeMap<String, Definer> {
            let mut roots: BTreeMap<String, Definer> = BTreeMap::new();
            $({
                use k8s_openapi::$($path)::+ as package;
                $(roots.insert(
                    concat!($package, ".", stringify!($name)).to_owned(),
                    define::<package::$name> as Definer,
                );)+
            })+
            roots
        }
    };
}

fn define<T: JsonSchema>(generator: &mut SchemaGenerator) -> Schema {
    generator.subschema_for::<T>()
}

include!("roots.rs");

/// OpenAPI schema definitions by name.
#[derive(Default)]
pub(super) struct Definitions {
    pub map: Map<String, Value>,
}

/// Collects the definitions for `resources`: their kinds, lists and subresources, and the common meta types.
pub(super) fn for_resources(resources: &[&Resource]) -> Definitions {
    let roots = roots();
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.definitions_path = "/components/schemas".into();
        settings.transforms.clear();
        settings.meta_schema = None;
    });
    let mut generator = settings.into_generator();
    let mut wanted = vec![
        "meta.v1.Status".to_owned(),
        "meta.v1.DeleteOptions".into(),
        "meta.v1.APIResourceList".into(),
    ];
    // List kinds and custom resources refer to `ListMeta` and `ObjectMeta`, so always include both.
    generator.subschema_for::<k8s_openapi::apimachinery::pkg::apis::meta::v1::ListMeta>();
    generator.subschema_for::<k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta>();
    for resource in resources {
        wanted.extend(short_name(&resource.gvk()));
        wanted.extend(
            resource
                .subresources
                .iter()
                .filter_map(|sub| short_name(&sub.kind)),
        );
    }
    for name in &wanted {
        if let Some(define) = roots.get(name) {
            define(&mut generator);
        }
    }
    let mut out = Definitions::default();
    for (name, mut definition) in generator.take_definitions(false) {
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
                    "description": "the objects"},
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
        if definition.get("properties").is_none_or(|p| !p.is_object()) {
            definition["properties"] = json!({});
        }
        for field in ["apiVersion", "kind"] {
            definition["properties"][field] = self.common_field(field);
        }
        definition["properties"]["metadata"] = json!({
            "allOf": [{"$ref": format!("{REF}{OBJECT_META}")}],
            "description": "Standard object's metadata",
        });
        self.map.insert(name.clone(), definition);
        self.add_list(&name, resource);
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
            format!("{}.{}.{}", parts.join("."), gvk.version, gvk.kind)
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

/// Adds the `x-kubernetes-*` extensions, and gives `Quantity` and `IntOrString` the schemas that clients expect.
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

/// Calls `change` for a schema and all nested schemas. Property names aren't treated as keywords, because a property
/// may be called `$ref`.
pub(super) fn each_schema(schema: &mut Value, change: &dyn Fn(&mut Map<String, Value>)) {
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
fn wrap_reference(map: &mut Map<String, Value>) {
    if map.len() > 1
        && let Some(reference) = map.remove("$ref")
    {
        map.insert("allOf".to_owned(), json!([{"$ref": reference}]));
    }
}
