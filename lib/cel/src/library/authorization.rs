//! The `authorizer` functions, with which expressions check permissions.
//! Follows Kubernetes' `library/authz.go`.
//!
//! An expression builds a [`Check`] step by step; `check(verb)` passes it to the caller's
//! [`crate::Authorizer`].

use super::Function;
use super::strings::one;
use crate::error::EvalError;
use crate::value::{Check, CheckKind, Decision, Outcome, Value};
use std::sync::Arc;

pub(super) const FUNCTIONS: &[Function] = &[
    Function {
        name: "path",
        signatures: &["authorizer.(string) -> path"],
        call: |args| {
            set(args, "path", |check, text| {
                check.kind = CheckKind::Path;
                check.path = text;
            })
        },
    },
    Function {
        name: "group",
        signatures: &["authorizer.(string) -> group"],
        call: |args| {
            set(args, "", |check, text| {
                check.kind = CheckKind::Group;
                check.group = text;
            })
        },
    },
    Function {
        name: "serviceAccount",
        signatures: &["authorizer.(string, string) -> authorizer"],
        call: |args| match args {
            [Value::Check(check), Value::String(namespace), Value::String(name)] => {
                let label = |text: &str| {
                    !text.is_empty()
                        && text
                            .bytes()
                            .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'-' | b'.'))
                };
                if !label(name) {
                    return Err(EvalError::new("Invalid service account name"));
                }
                if !label(namespace) || namespace.contains('.') {
                    return Err(EvalError::new("Invalid service account namespace"));
                }
                let mut check = (**check).clone();
                check.service_account = Some((namespace.to_string(), name.to_string()));
                Ok(Value::Check(Arc::new(check)))
            }
            _ => Err(EvalError::no_such_overload()),
        },
    },
    Function {
        name: "resource",
        signatures: &["group.(string) -> resource"],
        call: |args| {
            set(args, "resource", |check, text| {
                check.kind = CheckKind::Resource;
                check.resource = text;
            })
        },
    },
    Function {
        name: "subresource",
        signatures: &["resource.(string) -> resource"],
        call: |args| set(args, "", |check, text| check.subresource = text),
    },
    Function {
        name: "namespace",
        signatures: &["resource.(string) -> resource"],
        call: |args| set(args, "", |check, text| check.namespace = text),
    },
    Function {
        name: "name",
        signatures: &["resource.(string) -> resource"],
        call: |args| set(args, "", |check, text| check.name = text),
    },
    Function {
        name: "fieldSelector",
        signatures: &["resource.(string) -> resource"],
        call: |args| set(args, "", |check, text| check.field_selector = text),
    },
    Function {
        name: "labelSelector",
        signatures: &["resource.(string) -> resource"],
        call: |args| set(args, "", |check, text| check.label_selector = text),
    },
    Function {
        name: "check",
        signatures: &["path.(string) -> decision", "resource.(string) -> decision"],
        call: |args| match args {
            [Value::Check(check), Value::String(verb)] => {
                let mut check = (**check).clone();
                check.verb = verb.to_string();
                Ok(Value::Decision(Arc::new(check.authorizer.authorize(&check))))
            }
            _ => Err(EvalError::no_such_overload()),
        },
    },
    Function {
        name: "allowed",
        signatures: &["decision.() -> bool"],
        call: |args| decided(args, |decision| Value::Bool(decision.allowed)),
    },
    Function {
        name: "reason",
        signatures: &["decision.() -> string"],
        call: |args| decided(args, |decision| Value::text(decision.reason.clone())),
    },
    Function {
        name: "errored",
        signatures: &["decision.() -> bool"],
        call: |args| decided(args, |decision| Value::Bool(decision.error.is_some())),
    },
    Function {
        name: "error",
        signatures: &["decision.() -> string"],
        call: |args| {
            decided(args, |decision| {
                Value::text(decision.error.clone().unwrap_or_default())
            })
        },
    },
];

/// Returns a copy of the authorization check in which `change` has set one attribute. For a required
/// attribute, `needed` is its name, and an empty value is an error. Otherwise, `needed` is empty.
fn set<'a>(args: &[Value<'a>], needed: &str, change: fn(&mut Check<'a>, String)) -> Outcome<'a> {
    let Some(Value::Check(check)) = args.first() else {
        return Err(EvalError::no_such_overload());
    };
    one(&args[1..], |text| {
        if !needed.is_empty() && text.trim().is_empty() {
            return Err(EvalError::new(format!("{needed} must not be empty")));
        }
        let mut check = (**check).clone();
        change(&mut check, text.to_owned());
        Ok(Value::Check(Arc::new(check)))
    })
}

fn decided<'a>(args: &[Value<'a>], of: fn(&Decision) -> Value<'a>) -> Outcome<'a> {
    match args {
        [Value::Decision(decision)] => Ok(of(decision)),
        _ => Err(EvalError::no_such_overload()),
    }
}
