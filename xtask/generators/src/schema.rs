//! Generates the table of Kubernetes' messages and fields.
//! `lib/kubeschema/src/schema/parse.rs` describes its format.
//!
//! Numbers and types come from upstream's `generated.proto` files, kinds and merge rules from its
//! `swagger.json`, and what distinguishes absent from zero from our own `presence.txt`.

use crate::protobuf::{self, Type};
use anyhow::{Context as _, bail};
use prost_types::DescriptorProto;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

/// Packages of group-versions that are served by default, or appear in requests and responses.
const PACKAGES: [(&str, &str); 24] = [
    ("admission.v1", "admission.k8s.io"),
    ("admissionregistration.v1", "admissionregistration.k8s.io"),
    ("apiextensions.v1", "apiextensions.k8s.io"),
    ("apiregistration.v1", "apiregistration.k8s.io"),
    ("apps.v1", "apps"),
    ("authentication.v1", "authentication.k8s.io"),
    ("authorization.v1", "authorization.k8s.io"),
    ("autoscaling.v1", "autoscaling"),
    ("autoscaling.v2", "autoscaling"),
    ("batch.v1", "batch"),
    ("certificates.v1", "certificates.k8s.io"),
    ("coordination.v1", "coordination.k8s.io"),
    ("core.v1", ""),
    ("discovery.v1", "discovery.k8s.io"),
    ("events.v1", "events.k8s.io"),
    ("flowcontrol.v1", "flowcontrol.apiserver.k8s.io"),
    ("meta.v1", "meta.k8s.io"),
    ("networking.v1", "networking.k8s.io"),
    ("node.v1", "node.k8s.io"),
    ("policy.v1", "policy"),
    ("rbac.v1", "rbac.authorization.k8s.io"),
    ("resource.v1", "resource.k8s.io"),
    ("scheduling.v1", "scheduling.k8s.io"),
    ("storage.v1", "storage.k8s.io"),
];

/// Fields that are a nested message in protobuf, but are inlined into their parent in JSON.
const INLINE: [(&str, &str); 17] = [
    (
        "admissionregistration.v1.NamedRuleWithOperations",
        "ruleWithOperations",
    ),
    ("admissionregistration.v1.RuleWithOperations", "rule"),
    ("core.v1.ConfigMapEnvSource", "localObjectReference"),
    ("core.v1.ConfigMapKeySelector", "localObjectReference"),
    ("core.v1.ConfigMapProjection", "localObjectReference"),
    ("core.v1.ConfigMapVolumeSource", "localObjectReference"),
    ("core.v1.EphemeralContainer", "ephemeralContainerCommon"),
    ("core.v1.PersistentVolumeSpec", "persistentVolumeSource"),
    ("core.v1.Probe", "handler"),
    ("core.v1.SecretEnvSource", "localObjectReference"),
    ("core.v1.SecretKeySelector", "localObjectReference"),
    ("core.v1.SecretProjection", "localObjectReference"),
    ("core.v1.Volume", "volumeSource"),
    ("networking.v1.IngressRule", "ingressRuleValue"),
    ("resource.v1.DeviceAllocationConfiguration", "deviceConfiguration"),
    ("resource.v1.DeviceClaimConfiguration", "deviceConfiguration"),
    ("resource.v1.DeviceClassConfiguration", "deviceConfiguration"),
];

/// Fields whose protobuf and JSON names differ. An empty message name matches every message.
const RENAMED: [(&str, &str, &str); 15] = [
    ("", "Webhooks", "webhooks"),
    ("admissionregistration.v1.Validation", "Expression", "expression"),
    ("admissionregistration.v1.Variable", "Name", "name"),
    ("admissionregistration.v1.Variable", "Expression", "expression"),
    ("authentication.v1.BoundObjectReference", "uID", "uid"),
    (
        "networking.v1.IngressClassParametersReference",
        "aPIGroup",
        "apiGroup",
    ),
    ("apiextensions.v1.JSONSchemaProps", "schema", "$schema"),
    ("apiextensions.v1.JSONSchemaProps", "ref", "$ref"),
    (
        "",
        "xKubernetesPreserveUnknownFields",
        "x-kubernetes-preserve-unknown-fields",
    ),
    (
        "",
        "xKubernetesEmbeddedResource",
        "x-kubernetes-embedded-resource",
    ),
    ("", "xKubernetesIntOrString", "x-kubernetes-int-or-string"),
    ("", "xKubernetesListMapKeys", "x-kubernetes-list-map-keys"),
    ("", "xKubernetesListType", "x-kubernetes-list-type"),
    ("", "xKubernetesMapType", "x-kubernetes-map-type"),
    ("", "xKubernetesValidations", "x-kubernetes-validations"),
];

/// The default values, as JSON, of fields that are list-map keys.
const DEFAULTS: [(&str, &str, &str); 3] = [
    ("core.v1.ContainerPort", "protocol", "\"TCP\""),
    ("core.v1.ServicePort", "protocol", "\"TCP\""),
    ("core.v1.LocalObjectReference", "name", "\"\""),
];

/// Reads the messages of [`PACKAGES`] from the source of Kubernetes, by names such as `core.v1.Pod`.
pub fn messages(source: &Path) -> anyhow::Result<BTreeMap<String, DescriptorProto>> {
    let mut messages = BTreeMap::new();
    for (package, _) in PACKAGES {
        let directory = definition(package).replace("io.k8s.", "").replace('.', "/");
        let path = source.join(format!("staging/src/k8s.io/{directory}/generated.proto"));
        for message in protobuf::read(&path)?.message_type {
            messages.insert(format!("{package}.{}", message.name()), message);
        }
    }
    Ok(messages)
}

/// `k8s.io.api.core.v1` and `io.k8s.api.core.v1` both become `core.v1`.
fn short(package: &str) -> String {
    let parts: Vec<&str> = package.rsplit('.').take(2).collect();
    format!("{}.{}", parts[1], parts[0])
}

pub fn table(
    messages: &BTreeMap<String, DescriptorProto>,
    swagger: &Value,
    presence: &str,
) -> anyhow::Result<String> {
    let definitions = swagger
        .get("definitions")
        .context("swagger.json has no definitions")?;
    let presence = read_presence(presence);
    let mut out = String::from("# Written by `cargo xtask gen-kubeschema`; do not edit.\n");
    let mut seen = BTreeSet::new();
    let mut used = BTreeSet::new();
    for (name, message) in messages {
        if special(name).is_some() {
            continue;
        }
        let definition = definition(name);
        // OpenAPI describes the fields of this inlined message only as those of its parent.
        let described = definition.replace("EphemeralContainerCommon", "EphemeralContainer");
        let described = &definitions[described];
        let atomic = described["x-kubernetes-map-type"] == "atomic";
        writeln!(out, "@{name}{}", if atomic { " atomic" } else { "" })?;
        for gvk in gvks(name, message, &definitions[&definition]) {
            if seen.insert(gvk.clone()) {
                writeln!(out, "={gvk}")?;
            }
        }
        for union in described["x-kubernetes-unions"].as_array().into_iter().flatten() {
            writeln!(out, "%{}", serde_json::to_string(union)?)?;
        }
        for field in &message.field {
            let number = field.number();
            let wire = field.name();
            let ty = match Type::from_field(field, message) {
                Type::Single(single) => field_type(name, &single),
                Type::Repeated(item) => format!("[]{}", field_type(name, &item)),
                Type::Map { value, .. } => format!("{{}}{}", field_type(name, &value)),
            };
            if ty.contains('.') {
                used.insert(ty.trim_start_matches(['[', ']', '{', '}']).to_owned());
            }
            if INLINE.contains(&(name.as_str(), wire)) {
                writeln!(out, "{number} * {ty}")?;
                continue;
            }
            let json = RENAMED
                .iter()
                .find(|(n, w, _)| (n.is_empty() || n == name) && *w == wire)
                .map_or(wire, |(_, _, json)| json);
            write!(out, "{number} {json} {ty}")?;
            if let Some(mark) = presence.get(&(name.as_str(), json)) {
                write!(out, " {mark}")?;
            }
            match described["properties"][json].as_object() {
                Some(property) => write_hints(&mut out, property)?,
                None if described.is_null() => {}
                None => bail!("{name}.{json} isn't in swagger.json; add it to INLINE or RENAMED"),
            }
            let default = DEFAULTS.iter().find(|(n, f, _)| n == name && *f == json);
            if let Some((_, _, default)) = default {
                write!(out, " df={default}")?;
            }
            out.push('\n');
        }
    }
    for name in used {
        if !messages.contains_key(&name) {
            bail!("{name} is used but not in the packages");
        }
    }
    Ok(out)
}

fn write_hints(out: &mut String, hint: &Map<String, Value>) -> anyhow::Result<()> {
    let text = |key: &str| hint.get(&format!("x-kubernetes-{key}")).and_then(Value::as_str);
    if let Some(kind) = text("list-type") {
        let keys: Vec<&str> = hint
            .get("x-kubernetes-list-map-keys")
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .collect();
        write!(out, " lt={kind}")?;
        if !keys.is_empty() {
            write!(out, ":{}", keys.join(","))?;
        }
    }
    if let Some(kind) = text("map-type") {
        write!(out, " mt={kind}")?;
    }
    if let Some(strategy) = text("patch-strategy") {
        write!(out, " ps={strategy}")?;
    }
    if let Some(key) = text("patch-merge-key") {
        write!(out, " pk={key}")?;
    }
    Ok(())
}

fn read_presence(text: &str) -> BTreeMap<(&str, &str), char> {
    let mut marks = BTreeMap::new();
    for line in text.lines().filter(|l| !l.starts_with('#')) {
        let mut words = line.split(' ');
        let Some(name) = words.next() else { continue };
        for word in words {
            if let Some(mark) = word.chars().next() {
                marks.insert((name, &word[mark.len_utf8()..]), mark);
            }
        }
    }
    marks
}

fn definition(name: &str) -> String {
    match name.split('.').next() {
        Some("meta") => format!("io.k8s.apimachinery.pkg.apis.{name}"),
        Some("apiextensions") => format!("io.k8s.apiextensions-apiserver.pkg.apis.{name}"),
        Some("apiregistration") => format!("io.k8s.kube-aggregator.pkg.apis.{name}"),
        _ => format!("io.k8s.api.{name}"),
    }
}

/// Returns the group-version-kinds of a message: the published ones, plus one derived from its name if it is
/// a top-level type.
fn gvks(name: &str, message: &DescriptorProto, definition: &Value) -> Vec<String> {
    let published = definition["x-kubernetes-group-version-kind"]
        .as_array()
        .into_iter()
        .flatten();
    let mut kinds: Vec<String> = published
        .map(|gvk| {
            ["group", "version", "kind"]
                .map(|part| gvk[part].as_str().unwrap_or_default())
                .join("/")
        })
        .collect();
    let has_meta = message.field.iter().any(|field| {
        field.name() == "metadata"
            && ["ObjectMeta", "ListMeta"]
                .iter()
                .any(|meta| field.type_name().ends_with(meta))
    });
    let nested = ["Template", "TemplateSpec"].iter().any(|s| name.ends_with(s))
        && !["core.v1.PodTemplate", "resource.v1.ResourceClaimTemplate"].contains(&name);
    // Request options are kinds too. A container's security options are not.
    let options = (name.ends_with("Options")
        && !["core.v1.SELinuxOptions", "core.v1.WindowsSecurityContextOptions"].contains(&name))
        || name == "admission.v1.AdmissionReview";
    if (has_meta && !nested) || options {
        let (package, kind) = name.rsplit_once('.').unwrap_or(("", name));
        let version = package.rsplit('.').next().unwrap_or_default();
        let group = PACKAGES
            .iter()
            .find(|(p, _)| *p == package)
            .map_or("", |(_, g)| g);
        kinds.push(format!("{group}/{version}/{kind}"));
        if package == "meta.v1" {
            kinds.push(format!("/v1/{kind}"));
        }
    }
    kinds.sort();
    kinds.dedup();
    kinds
}

/// Returns the one-letter code of a type with a custom JSON encoding.
fn special(name: &str) -> Option<&'static str> {
    Some(match name {
        "meta.v1.Time" | "meta.v1.Timestamp" => "t",
        "meta.v1.MicroTime" => "u",
        "meta.v1.Duration" => "D",
        "meta.v1.FieldsV1" => "f",
        "meta.v1.Verbs"
        | "authentication.v1.ExtraValue"
        | "authorization.v1.ExtraValue"
        | "certificates.v1.ExtraValue" => "w",
        "api.resource.Quantity" => "q",
        "util.intstr.IntOrString" => "x",
        "pkg.runtime.RawExtension" => "r",
        "apiextensions.v1.JSON" => "j",
        "apiextensions.v1.JSONSchemaPropsOrArray" => "A",
        "apiextensions.v1.JSONSchemaPropsOrBool" => "B",
        "apiextensions.v1.JSONSchemaPropsOrStringArray" => "S",
        _ => return None,
    })
}

fn field_type(owner: &str, ty: &str) -> String {
    let letter = match ty {
        "string" => "s",
        "int32" => "i",
        "int64" => "l",
        "bool" => "b",
        "double" => "d",
        "bytes" => "y",
        _ => "",
    };
    if !letter.is_empty() {
        return letter.to_owned();
    }
    let full = match ty.strip_prefix('.') {
        Some(absolute) => {
            let (package, message) = absolute.rsplit_once('.').unwrap_or(("", absolute));
            format!("{}.{message}", short(package))
        }
        None => {
            let package = owner.rsplit_once('.').map_or("", |(p, _)| p);
            format!("{package}.{ty}")
        }
    };
    special(&full).map_or(full, str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn table_of_widget(properties: &Value) -> anyhow::Result<String> {
        let source = "message Widget {
            optional int32 size = 1;
            repeated Widget parts = 2;
            map<string, .k8s.io.apimachinery.pkg.api.resource.Quantity> limits = 4;
        }";
        let widget = protobuf::parse(source).unwrap().message_type.remove(0);
        let swagger = json!({"definitions": {"io.k8s.api.apps.v1.Widget": {
            "properties": properties,
            "x-kubernetes-group-version-kind": [{"group": "apps", "version": "v1", "kind": "Widget"}],
        }}});
        table(
            &[("apps.v1.Widget".to_owned(), widget)].into(),
            &swagger,
            "apps.v1.Widget ?size",
        )
    }

    #[test]
    fn a_field_has_its_number_type_presence_and_merge_rules() {
        let parts = json!({"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["size"]});
        let table = table_of_widget(&json!({"size": {}, "parts": parts, "limits": {}})).unwrap();
        assert_eq!(
            table.lines().skip(1).collect::<Vec<_>>(),
            [
                "@apps.v1.Widget",
                "=apps/v1/Widget",
                "1 size i ?",
                "2 parts []apps.v1.Widget lt=map:size",
                "4 limits {}q"
            ]
        );
    }

    #[test]
    fn a_field_with_another_name_in_json_is_an_error() {
        let error = table_of_widget(&json!({"size": {}, "pieces": {}, "limits": {}})).unwrap_err();
        assert!(
            error.to_string().starts_with("apps.v1.Widget.parts isn't"),
            "{error}"
        );
    }
}
