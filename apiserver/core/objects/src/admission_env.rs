//! The CEL environment of webhooks and admission policies. Validation compiles their expressions in it too.
//!
//! Follows `admission/plugin/cel/compile.go` of `k8s.io/apiserver` 1.36.

use kubecel::{Decl, Env, Type};
use std::sync::OnceLock;

/// Returns the CEL environment for admission. The variable `params` is declared only if `params` is true.
pub fn env(params: bool) -> Env {
    static PLAIN: OnceLock<Env> = OnceLock::new();
    let plain = PLAIN.get_or_init(|| {
        Env::new()
            .variable("object", Type::Dyn)
            .variable("oldObject", Type::Dyn)
            .variable("namespaceObject", namespace())
            .variable("request", request())
            .variable("authorizer", Type::AUTHORIZER)
            .variable("authorizer.requestResource", Type::RESOURCE_CHECK)
    });
    let env = plain.clone();
    if params {
        env.variable("params", Type::Dyn)
    } else {
        env
    }
}

/// Like [`env()`], but declares the types of the object and the parameters instead of `dyn`.
pub fn typed_env(object: &Decl, params: Option<Decl>, has_params: bool) -> Env {
    let env = env(has_params)
        .variable("object", object.clone())
        .variable("oldObject", object.clone());
    match params {
        Some(params) => env.variable("params", params),
        None => env,
    }
}

fn object(name: &str, fields: impl IntoIterator<Item = (&'static str, Decl)>) -> Decl {
    let fields = fields.into_iter().map(|(field, decl)| (field.to_owned(), decl));
    Decl::object(&format!("kubernetes.{name}"), fields)
}

fn texts<const N: usize>(fields: [&'static str; N]) -> impl Iterator<Item = (&'static str, Decl)> {
    fields.into_iter().map(|field| (field, Type::String.into()))
}

fn list(of: impl Into<Decl>) -> Decl {
    Decl::list(of.into(), u64::MAX)
}

fn request() -> Decl {
    let kind = || object("GroupVersionKind", texts(["group", "version", "kind"]));
    let resource = || object("GroupVersionResource", texts(["group", "version", "resource"]));
    let user = texts(["username", "uid"]).chain([
        ("groups", list(Type::String)),
        ("extra", Decl::map(list(Type::String), u64::MAX)),
    ]);
    let texts = texts([
        "subResource",
        "requestSubResource",
        "name",
        "namespace",
        "operation",
    ]);
    object(
        "AdmissionRequest",
        texts.chain([
            ("kind", kind()),
            ("resource", resource()),
            ("requestKind", kind()),
            ("requestResource", resource()),
            ("userInfo", object("UserInfo", user)),
            ("dryRun", Type::Bool.into()),
            ("options", Type::Dyn.into()),
        ]),
    )
}

fn namespace() -> Decl {
    let labels = || Decl::map(Type::String.into(), u64::MAX);
    let metadata = texts(["name", "generateName", "namespace", "UID", "resourceVersion"]).chain([
        ("labels", labels()),
        ("annotations", labels()),
        ("creationTimestamp", Type::Timestamp.into()),
        ("deletionTimestamp", Type::Timestamp.into()),
        ("deletionGracePeriodSeconds", Type::Int.into()),
        ("generation", Type::Int.into()),
        ("finalizers", list(Type::String)),
    ]);
    let condition = texts(["status", "type", "message", "reason"])
        .chain([("lastTransitionTime", Type::Timestamp.into())]);
    let conditions = list(object("NamespaceCondition", condition));
    object(
        "Namespace",
        [
            ("metadata", object("NamespaceMetadata", metadata)),
            (
                "spec",
                object("NamespaceSpec", [("finalizers", list(Type::String))]),
            ),
            (
                "status",
                object(
                    "NamespaceStatus",
                    texts(["phase"]).chain([("conditions", conditions)]),
                ),
            ),
        ],
    )
}
