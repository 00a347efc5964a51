//! Validates the `x-kubernetes-validations` of a schema: their fields, their expressions and
//! their estimated cost.

use apiserver_objects_core::custom::{field_path, rule_environment};
use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use kubecel::{Decl, MAX_REQUEST_BYTES, Type};
use kubeview::View;
use kubeview::apiextensions_v1::{JSONSchemaProps as Schema, ValidationRule as Rule};

use super::check;
use super::keywords::Context;

/// The limit on the estimated cost of one expression (`StaticEstimatedCostLimit`).
const RULE_COST: u64 = 10_000_000;
/// The limit on the estimated cost of all expressions in a schema.
const TOTAL_COST: u64 = 100_000_000;
/// How many expressions are named if the total is too high.
const NAMED: usize = 4;

/// Validates the fields of a node's rules, without compiling them.
pub(super) fn fields(schema: Schema<'_>, path: &FieldPath) -> ErrorList {
    const REASONS: [&str; 4] = [
        "FieldValueDuplicate",
        "FieldValueForbidden",
        "FieldValueInvalid",
        "FieldValueRequired",
    ];
    let is_blank = |text: &str| !text.is_empty() && text.trim().is_empty();
    let has_lines = |text: &str| text.contains(['\n', '\r']);
    check::each(
        schema.x_kubernetes_validations(),
        &path.child(Schema::X_KUBERNETES_VALIDATIONS),
        |rule, path| {
            let required = |field: &str, why| FieldError::required(&path.child(field), why);
            let invalid =
                |field, why| FieldError::invalid(&path.child(field), rule.get_as::<&str>(field), why);
            let mut errors = ErrorList::new();
            let text = rule.rule().trim();
            let message = rule.message();
            let field = rule.field_path();
            if text.is_empty() {
                errors.push(required("rule", "rule is not specified"));
            } else if is_blank(message) {
                errors.push(invalid(Rule::MESSAGE, "must be non-empty if specified"));
            } else if has_lines(message.trim()) {
                errors.push(invalid(Rule::MESSAGE, "must not contain line breaks"));
            } else if has_lines(text) && message.is_empty() {
                errors.push(required(
                    "message",
                    "message must be specified if rule contains line breaks",
                ));
            }
            if is_blank(rule.message_expression()) {
                errors.push(required(
                    "messageExpression",
                    "messageExpression must be non-empty if specified",
                ));
            }
            errors.extend(check::optional_one_of(rule, Rule::REASON, path, &REASONS));
            if has_lines(field) {
                errors.push(invalid(Rule::FIELD_PATH, "must not contain line breaks"));
            }
            if field_path::resolve(field, schema, true).is_err() {
                errors.push(invalid(Rule::FIELD_PATH, "must be a valid path"));
            }
            errors
        },
    )
}

/// The results of compiling the rules of one schema.
#[derive(Default)]
pub(super) struct Compiled {
    errors: ErrorList,
    total: u64,
    /// The expressions that cost at least 1 % of the limit on the total.
    costly: Vec<(u64, FieldPath)>,
}

impl Compiled {
    /// Compiles the rules of the node at `path`.
    pub(super) fn add(&mut self, schema: Schema<'_>, context: Context<'_>, path: &FieldPath) {
        let rules = schema.x_kubernetes_validations();
        let Some(raw) = schema.raw().filter(|_| !rules.is_empty()) else {
            return;
        };
        let path = path.child(Schema::X_KUBERNETES_VALIDATIONS);
        let Some(decl) = Decl::from_schema(raw, "selfType", context.is_root) else {
            let why = "internal error: failed to construct type information for x-kubernetes-validations rules: unable to \
                       convert structural schema to CEL declarations";
            return self.errors.push(FieldError::internal(&path, why));
        };
        for (rule, path) in check::items(rules, &path) {
            let uses_old = self.rule(rule, &decl, context, &path);
            match (uses_old, context.uncorrelated, rule.optional_old_self()) {
                (true, Some(list), _) => {
                    let why = format!(
                        "oldSelf cannot be used on the uncorrelatable portion of the schema within {list}"
                    );
                    self.errors
                        .push(FieldError::invalid(&path.child("rule"), rule.rule(), why));
                }
                (false, _, Some(optional)) => {
                    let why = "may not be set if oldSelf is not used in rule";
                    self.errors
                        .push(FieldError::invalid(&path.child("optionalOldSelf"), optional, why));
                }
                _ => {}
            }
        }
    }

    /// Compiles the expressions of a rule. Returns whether it is a valid transition rule.
    fn rule(&mut self, rule: Rule<'_>, decl: &Decl, context: Context<'_>, path: &FieldPath) -> bool {
        let env = rule_environment(rule, decl);
        let mut compile = |field, wanted, prefix: &str, wrong_type: &str| {
            let why = match env.compile_new(rule.get_as(field)) {
                Ok(program) if *program.ty() == wanted => return Some(program),
                Ok(_) => wrong_type.to_owned(),
                Err(error) => format!("{prefix}compilation failed: {error}"),
            };
            self.errors
                .push(FieldError::invalid(&path.child(field), rule.raw().cloned(), why));
            None
        };
        let Some(program) = compile(
            Rule::RULE,
            Type::Bool,
            "",
            "cel expression must evaluate to a bool",
        ) else {
            return false;
        };
        let message = match rule.message_expression() {
            "" => None,
            _ => compile(
                Rule::MESSAGE_EXPRESSION,
                Type::String,
                "messageExpression ",
                "messageExpression must evaluate to a string",
            ),
        };
        // Without a limit in the schema, a value can occur as often as it fits into a request.
        let times = context.times.unwrap_or(MAX_REQUEST_BYTES / (decl.min_size + 1));
        self.count("rule", env.estimate(&program).max.saturating_mul(times), path);
        if let Some(message) = message {
            self.count("messageExpression", env.estimate(&message).max, path);
        }
        program.uses("oldSelf")
    }

    fn count(&mut self, field: &str, cost: u64, path: &FieldPath) {
        if cost > RULE_COST {
            let why = too_costly(&format!("estimated {field} cost"), cost, RULE_COST);
            self.errors.push(FieldError::forbidden(&path.child(field), why));
        }
        if cost >= TOTAL_COST / 100 {
            self.costly.push((cost, path.child(field)));
        }
        self.total = self.total.saturating_add(cost);
    }

    /// Returns all errors. `path` is that of the schema's root.
    pub(super) fn finish(mut self, path: &FieldPath) -> ErrorList {
        if self.total > TOTAL_COST {
            self.costly.sort_by_key(|(cost, _)| std::cmp::Reverse(*cost));
            let why =
                "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema";
            self.errors.extend(
                self.costly
                    .iter()
                    .take(NAMED)
                    .map(|(_, path)| FieldError::forbidden(path, why)),
            );
            let what = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
            self.errors.push(FieldError::forbidden(
                path,
                too_costly(what, self.total, TOTAL_COST),
            ));
        }
        self.errors
    }
}

fn too_costly(what: &str, cost: u64, limit: u64) -> String {
    #[expect(clippy::cast_precision_loss, reason = "the factor is only printed")]
    let factor = cost as f64 / limit as f64;
    let factor = if factor > 100.0 {
        "more than 100x".to_owned()
    } else if factor < 1.5 {
        format!("{factor:.6}x")
    } else {
        format!("{factor:.1}x")
    };
    format!(
        "{what} exceeds budget by factor of {factor} (try simplifying the rule, or adding maxItems, maxProperties, and \
         maxLength where arrays, maps, and strings are declared)"
    )
}
