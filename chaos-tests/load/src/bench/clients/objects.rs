//! What GitOps tools apply. Two versions of an object differ in one field.

use serde_json::{Value, json};

pub fn deployment(name: &str, version: u32) -> Value {
    let container = |name: &str, version: u32| {
        let env = (0..12).map(|n| json!({"name": format!("SETTING_{n}"), "value": format!("value-{n}")}));
        json!({
            "name": name, "image": format!("registry.example.com/{name}:{version}"),
            "ports": [{"containerPort": 8080 + name.len(), "protocol": "TCP"}], "env": env.into_iter().collect::<Vec<_>>(),
            "resources": {"requests": {"cpu": "100m", "memory": "64Mi"}},
            "readinessProbe": {"httpGet": {"path": "/ready", "port": 8080}},
        })
    };
    let labels = json!({"app": name});
    let spec = json!({"containers": [container("app", version), container("proxy", 1)]});
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": spec}},
    })
}

/// A custom resource with a list of 60 routes.
pub fn fleet(name: &str, version: u32) -> Value {
    let route = |n: usize| json!({"name": format!("r{n}"), "host": format!("h{n}.example.com"), "weight": n, "headers": {"a": "b", "c": "d"}});
    json!({
        "apiVersion": "g0.example.com/v1", "kind": "Fleet", "metadata": {"name": name},
        "spec": {"version": version, "routes": (0..60).map(route).collect::<Vec<_>>()},
    })
}

/// A CRD with a default, a pattern and a CEL rule. The first of the first group is that of [`fleet`].
pub fn definition(group: usize, number: usize) -> Value {
    let suffix = if number == 0 {
        String::new()
    } else {
        number.to_string()
    };
    let group = format!("g{group}.example.com");
    let text = json!({"type": "string", "maxLength": 200});
    let integer = json!({"type": "integer"});
    let record = |fields: Value| json!({"type": "object", "properties": fields});
    let mut route = record(json!({
        "name": text, "host": {"type": "string", "maxLength": 200, "pattern": "^[a-z0-9.]+$"}, "weight": integer,
        "timeout": {"type": "integer", "default": 30}, "headers": {"type": "object", "additionalProperties": text},
    }));
    route["required"] = json!(["name"]);
    route["x-kubernetes-validations"] = json!([{"rule": "self.weight >= 0 && !self.host.startsWith('.')"}]);
    let routes = json!({"type": "array", "maxItems": 100, "items": route,
        "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"]});
    let schema = record(json!({
        "spec": record(json!({"version": integer, "routes": routes})), "status": record(json!({"ready": integer})),
    }));
    json!({
        "metadata": {"name": format!("fleets{suffix}.{group}")},
        "spec": {
            "group": group, "scope": "Namespaced",
            "names": {"kind": format!("Fleet{suffix}"), "plural": format!("fleets{suffix}")},
            "versions": [{"name": "v1", "served": true, "storage": true, "subresources": {"status": {}},
                "schema": {"openAPIV3Schema": schema}}],
        },
    })
}
