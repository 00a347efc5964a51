//! Validates PriorityLevelConfigurations.

use super::{EXEMPT, mandatory};
use crate::field_error::{ErrorList, FieldError, FieldPath};
use crate::tree;
use serde_json::Value;

const MAX_QUEUES: i64 = 10_000_000;
/// The number of bits of a flow's hash that shuffle sharding can use.
const HASH_BITS: f64 = 60.0;

pub(in crate::validation) fn level(object: &Value) -> ErrorList {
    let (spec, path) = (&object["spec"], FieldPath::new("spec"));
    let kind = tree::text(spec, &["type"]);
    let mut errors = ErrorList::new();
    if (tree::name(object) == EXEMPT) != (kind == "Exempt") {
        let why = "must be 'Exempt' if and only if `name` is 'exempt'";
        errors.push(FieldError::invalid(&path.child("type"), kind, why));
    }
    let unwanted = |field: &str, why: &str| {
        tree::at(spec, &[field]).map(|_| FieldError::forbidden(&path.child(field), why))
    };
    match kind {
        "Exempt" => {
            errors.extend(unwanted("limited", "must be nil if the type is not Limited"));
            errors.extend(shares(&spec["exempt"], &path.child("exempt")));
        }
        "Limited" => {
            errors.extend(unwanted("exempt", "must be nil if the type is Limited"));
            let path = path.child("limited");
            if let Some(limited) = tree::at(spec, &["limited"]) {
                errors.extend(shares(limited, &path));
                errors.extend(limit_response(
                    &limited["limitResponse"],
                    &path.child("limitResponse"),
                ));
            } else {
                errors.push(FieldError::required(
                    &path,
                    "must not be empty when type is Limited",
                ));
            }
        }
        _ => errors.push(FieldError::not_supported(
            &path.child("type"),
            kind,
            &["Exempt", "Limited"],
        )),
    }
    errors.extend(mandatory("prioritylevelconfigurations", object));
    errors
}

fn shares(holder: &Value, path: &FieldPath) -> ErrorList {
    let limits = [
        (
            "nominalConcurrencyShares",
            i64::MAX,
            "must be a non-negative integer",
        ),
        ("lendablePercent", 100, "must be between 0 and 100, inclusive"),
        (
            "borrowingLimitPercent",
            i64::MAX,
            "if specified, must be a non-negative integer",
        ),
    ];
    let wrong = limits.into_iter().filter_map(|(field, max, why)| {
        let number = tree::int(holder, &[field]).filter(|number| !(0..=max).contains(number))?;
        Some(FieldError::invalid(&path.child(field), number, why))
    });
    wrong.collect()
}

fn limit_response(response: &Value, path: &FieldPath) -> ErrorList {
    let at = path.child("queuing");
    let error = match (tree::text(response, &["type"]), tree::at(response, &["queuing"])) {
        ("Queue", Some(settings)) => return queuing(settings, &at),
        ("Reject", None) => return ErrorList::new(),
        ("Queue", None) => {
            FieldError::required(&at, "must not be empty if limited.limitResponse.type is Limited")
        }
        ("Reject", Some(_)) => {
            FieldError::forbidden(&at, "must be nil if limited.limitResponse.type is not Limited")
        }
        (other, _) => FieldError::not_supported(&path.child("type"), other, &["Queue", "Reject"]),
    };
    vec![error]
}

fn queuing(settings: &Value, path: &FieldPath) -> ErrorList {
    let number = |field: &str| tree::int(settings, &[field]).unwrap_or(0);
    let (queues, hand) = (number("queues"), number("handSize"));
    let wrong = ["queueLengthLimit", "queues", "handSize"].into_iter().filter_map(|field| {
        let why = match field {
            _ if number(field) <= 0 => "must be positive".to_owned(),
            "queues" if queues > MAX_QUEUES => format!("must not be greater than {MAX_QUEUES}"),
            "handSize" if hand > queues => format!("should not be greater than queues ({queues})"),
            "handSize" if (queues as f64).log2() * hand as f64 > HASH_BITS => format!(
                "required entropy bits of deckSize {queues} and handSize {hand} should not be greater than {HASH_BITS}"
            ),
            _ => return None,
        };
        Some(FieldError::invalid(&path.child(field), number(field), why))
    });
    wrong.collect()
}
