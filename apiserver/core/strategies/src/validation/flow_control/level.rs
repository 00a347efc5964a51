//! Validates PriorityLevelConfigurations.

use super::{EXEMPT, mandatory};
use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use jsontree::Value;
use kubeview::View;
use kubeview::flowcontrol_v1::{
    LimitResponse, LimitedPriorityLevelConfiguration as Limited, PriorityLevelConfiguration,
    PriorityLevelConfigurationSpec as Spec, QueuingConfiguration as Queuing,
};

const MAX_QUEUES: i64 = 10_000_000;
/// The number of bits of a flow's hash that shuffle sharding can use.
const HASH_BITS: f64 = 60.0;

pub(in crate::validation) fn level(object: &Value) -> ErrorList {
    let level = PriorityLevelConfiguration::new(object);
    let spec = level.spec();
    let path = FieldPath::new("spec");
    let kind = spec.type_();
    let mut errors = ErrorList::new();
    if (level.metadata().name() == EXEMPT) != (kind == "Exempt") {
        let why = "must be 'Exempt' if and only if `name` is 'exempt'";
        errors.push(FieldError::invalid(&path.child("type"), kind, why));
    }
    let unwanted = |field, why: &str| {
        spec.has(field)
            .then(|| FieldError::forbidden(&path.child(field), why))
    };
    match kind {
        "Exempt" => {
            errors.extend(unwanted(Spec::LIMITED, "must be nil if the type is not Limited"));
            errors.extend(shares(spec.exempt().cast(), &path.child("exempt")));
        }
        "Limited" => {
            errors.extend(unwanted(Spec::EXEMPT, "must be nil if the type is Limited"));
            let path = path.child("limited");
            if let Some(limited) = spec.limited().present() {
                errors.extend(shares(limited, &path));
                errors.extend(limit_response(
                    limited.limit_response(),
                    &path.child("limitResponse"),
                ));
            } else {
                let why = "must not be empty when type is Limited";
                errors.push(FieldError::required(&path, why));
            }
        }
        _ => errors.extend(super::check::supported(
            kind,
            &path.child("type"),
            &["Exempt", "Limited"],
        )),
    }
    errors.extend(mandatory("prioritylevelconfigurations", object));
    errors
}

fn shares(level: Limited<'_>, path: &FieldPath) -> ErrorList {
    let check = |field, max, why: &str| {
        let number: i64 = level.get_as(field);
        (!(0..=max).contains(&number)).then(|| FieldError::invalid(&path.child(field), number, why))
    };
    let errors = [
        check(
            Limited::NOMINAL_CONCURRENCY_SHARES,
            i64::MAX,
            "must be a non-negative integer",
        ),
        check(
            Limited::LENDABLE_PERCENT,
            100,
            "must be between 0 and 100, inclusive",
        ),
        check(
            Limited::BORROWING_LIMIT_PERCENT,
            i64::MAX,
            "if specified, must be a non-negative integer",
        ),
    ];
    errors.into_iter().flatten().collect()
}

fn limit_response(response: LimitResponse<'_>, path: &FieldPath) -> ErrorList {
    let at = path.child("queuing");
    let error = match (response.type_(), response.queuing().present()) {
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

fn queuing(settings: Queuing<'_>, path: &FieldPath) -> ErrorList {
    let queues = settings.queues();
    let hand = settings.hand_size();
    let mut errors = ErrorList::new();
    for field in [Queuing::QUEUE_LENGTH_LIMIT, Queuing::QUEUES, Queuing::HAND_SIZE] {
        let number: i64 = settings.get_as(field);
        let is_hand = field == Queuing::HAND_SIZE;
        let why = if number <= 0 {
            "must be positive".to_owned()
        } else if field == Queuing::QUEUES && queues > MAX_QUEUES {
            format!("must not be greater than {MAX_QUEUES}")
        } else if is_hand && hand > queues {
            format!("should not be greater than queues ({queues})")
        } else if is_hand && (queues as f64).log2() * hand as f64 > HASH_BITS {
            format!(
                "required entropy bits of deckSize {queues} and handSize {hand} should not be greater than {HASH_BITS}"
            )
        } else {
            continue;
        };
        errors.push(FieldError::invalid(&path.child(field), number, why));
    }
    errors
}
