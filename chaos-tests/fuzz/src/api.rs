//! Fuzz targets for what clients send to the API server.

use crate::Target;
use apiserver_core::apply::{self, Writer};
use apiserver_core::options::FieldValidation;
use apiserver_core::patch::{PatchType, patch};
use apiserver_core::{GroupVersionKind, field_selector, field_validation, label_selector};
use jsontree::{Value, json};
use kubecel::{Env, Run, Type};
use kubeschema::protobuf;
use std::sync::LazyLock;

static POD: LazyLock<Value> = LazyLock::new(|| {
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "p", "labels": {"a": "b"}, "finalizers": ["x", "y"], "creationTimestamp": "2020-01-01T00:00:00Z"},
        "spec": {
            "priority": 3,
            "volumes": [{"name": "v", "emptyDir": {"sizeLimit": "1Gi"}}],
            "containers": [
                {"name": "a", "args": ["é"], "ports": [{"containerPort": 80, "protocol": "TCP"}]},
                {"name": "b", "livenessProbe": {"tcpSocket": {"port": "web"}}},
            ],
        },
    })
});

fn texts(texts: &[&str]) -> Vec<Vec<u8>> {
    texts.iter().map(|text| text.as_bytes().to_vec()).collect()
}

pub const CEL: Target = Target {
    name: "cel",
    run: |input| {
        let env = Env::new().variable("o", Type::Dyn).mutations();
        let program = env
            .compile(str::from_utf8(input).ok()?)
            .map_err(|error| error.to_string())
            .ok()?;
        env.estimate(&program);
        let mut run = Run::with_budget(20_000);
        run.set("o", kubecel::Value::json(&POD));
        run.evaluate(&program).ok()?.to_json().ok().map(drop)
    },
    seeds: || {
        texts(&[
            "o.spec.containers.all(c, has(c.name) && c.?args[?0].orValue('') != r'x') ? 1u : 0x2u",
            "[1, 2].map(x, {x: [x]}).filter(m, 1 in m).size() + -9223372036854775807 / 3 % 2 * 1",
            r"'a\u00e9\x41'.replace('a', 'b', 1).split('').join('-').substring(1, 3).charAt(0).lastIndexOf('-', 0)",
            "'%s %d %.2f %e %x'.format([[b'a'], 1, 1.5e3, 2.0, 'é']).findAll('[a-z]+', 2)",
            "(timestamp('9999-01-01T00:00:00.5+01:00') - duration('1h2.5s')).getDayOfYear('-08:00')",
            "string(timestamp(253402000000) - timestamp(253401000000)) + string(int(1e18)) + string(double('1'))",
            "quantity('1.5Gi').add(9223372036854775807).sub(quantity('1e18')).isInteger()",
            "cidr('10.0.0.0/8').masked().containsIP(ip('::1')) || url('https://u@[::1]:8/a%20?b=c').getQuery().size() > 0",
            "semver('v1.2', true).compareTo(semver('1.2.3-a.1+b')) < 0 && format.datetime().validate('a').hasValue()",
            "[lists.range(5).slice(1, 4).reverse()].flatten(1).sortBy(x, -x).distinct().sum()",
            "sets.contains([1], [1]) && {'a': 1}.transformMap(k, v, v > 0, k).exists_one(k, k.matches('^a'))",
            "Object{spec: Object.spec{?priority: optional.of(1)}}",
        ])
    },
};

pub const PROTOBUF: Target = Target {
    name: "protobuf",
    run: |input| {
        let (kind, object) = protobuf::decode(input).ok()?;
        protobuf::encode_as(&kind, &object).ok().map(drop)
    },
    seeds: || {
        let schema = json!({"maximum": 1.5, "default": [1], "items": {"additionalProperties": true}, "properties": {"a": {}}});
        [
            POD.clone(),
            json!({"apiVersion": "v1", "kind": "Secret", "data": {"a": "YQ=="}, "metadata": {"managedFields": [{"fieldsV1": {"f:a": {}}}]}}),
            json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "spec": {"renewTime": "2020-01-01T00:00:00.000001Z"}}),
            json!({"apiVersion": "apps/v1", "kind": "ControllerRevision", "data": {"a": 1}, "revision": -1}),
            json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
                "spec": {"versions": [{"schema": {"openAPIV3Schema": schema}}]}}),
        ]
        .iter()
        .map(|object| protobuf::encode(object).expect("a built-in kind"))
        .collect()
    },
};

/// The first byte chooses the type of the patch. Server-side apply also covers the YAML reader.
pub const PATCHES: Target = Target {
    name: "patches",
    run: |input| {
        let kind = GroupVersionKind::new("", "v1", "Pod");
        let schema = kubeschema::schema_for("", "v1", "Pod");
        let target = field_validation::Target {
            kind: &kind,
            schema,
            validation: FieldValidation::Warn,
        };
        let writer = Writer {
            manager: "m",
            api_version: "v1",
            subresource: "",
            now: "2020-01-01T00:00:00Z",
            reset: &[],
        };
        let (first, body) = input.split_first()?;
        let patch_type = match first {
            b'j' => PatchType::Json,
            b'm' => PatchType::Merge,
            b's' => PatchType::Strategic,
            _ => {
                let configuration = apply::decode_configuration(body, target).ok()?.value;
                return apply::apply(schema, Some(&POD), &configuration, &writer, true, &mut Vec::new())
                    .ok()
                    .map(drop);
            }
        };
        let mut patched = patch(patch_type, body, &POD, target).ok()?.value;
        apply::track_update(schema, Some(&POD), &mut patched, &writer);
        Some(())
    },
    seeds: || {
        texts(&[
            r#"j[{"op":"copy","from":"/spec/containers/0","path":"/spec/containers/-"},{"op":"remove","path":"/spec/containers/0"}]"#,
            r#"j[{"op":"test","path":"/spec/priority","value":3},{"op":"move","from":"/metadata/name","path":"/metadata/labels/~0~1"}]"#,
            r#"m{"metadata":{"labels":{"a":null}},"spec":{"overhead":{"cpu":"1.5e3"}},"status":{"startTime":"2020-01-01T00:00:00+01:00"}}"#,
            r#"m{"metadata":{"managedFields":[{"manager":"a","operation":"Apply","apiVersion":"v1","fieldsType":"FieldsV1","fieldsV1":{"f:spec":{"k:{\"name\":\"a\"}":{},"v:1":{},"i:0":{}}}}]}}"#,
            r#"s{"spec":{"$setElementOrder/containers":[{"name":"b"},{"name":"a"}],"containers":[{"name":"a","ports":[{"containerPort":80,"$patch":"delete"}]}]}}"#,
            r#"s{"metadata":{"$deleteFromPrimitiveList/finalizers":["x"]},"spec":{"volumes":[{"name":"v","$retainKeys":["name"]}]}}"#,
            "aapiVersion: v1\nkind: Pod\nspec:\n  priority: 0o1_7\n  containers:\n  - &c {name: a, tty: yes}\n  - <<: *c\n    name: !!str c\n    image: |-\n      i\n",
        ])
    },
};

pub const SELECTORS: Target = Target {
    name: "selectors",
    run: |input| {
        let text = str::from_utf8(input).ok()?;
        let labels = label_selector::parse(text).map(|selector| selector.matches_labels(|_| Some("1")));
        (field_selector::parse(text).is_ok() || labels.is_ok()).then_some(())
    },
    seeds: || {
        texts(&[
            "a=b,example.com/c!=d,!e,f",
            "a in (b, c),d notin (),e>1,f<2",
            r"metadata.name==a\,b\=\\,spec.x!=",
        ])
    },
};
