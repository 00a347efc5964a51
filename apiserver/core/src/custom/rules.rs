//! Compiles and evaluates the CEL validation rules of CRDs, `x-kubernetes-validations`
//! (`pkg/apiserver/schema/cel/validation.go`, 1.36).

use apiserver_cel::{CompileError, Decl, Env, Program, Run, Type, Value as CelValue};
use kubeview::View;
use kubeview::apiextensions_v1::{JSONSchemaProps as Props, ValidationRule};
use serde_json::Value;

use super::schema::{Node, subschema};
use super::validation::same_item;
use crate::field_error::{ErrorList, FieldError, FieldPath};

/// The cost limit of all rules for one object (`celconfig.RuntimeCELCostBudget`).
const BUDGET: u64 = 10_000_000;
const EXHAUSTED: &str =
    "validation failed due to running out of cost budget, no further validation rules will be run";

/// The compiled validation rules of one schema node.
#[derive(Debug)]
pub(super) struct Rules {
    decl: Decl,
    /// Whether the node is a scalar. Errors include the invalid value only for scalars, not for objects and lists.
    is_scalar: bool,
    rules: Vec<Rule>,
}

#[derive(Debug)]
struct Rule {
    /// The rule's CEL source.
    text: String,
    message: String,
    message_expression: Option<Program>,
    reason: String,
    field_path: String,
    /// The compiled rule, or its compile error.
    program: Result<Program, CompileError>,
    /// Whether this is a transition rule, which refers to `oldSelf`.
    is_transition: bool,
    /// Whether the rule is also evaluated when there is no old value (`optionalOldSelf`).
    optional_old: bool,
}

impl Rules {
    /// Compiles the rules of `schema`. `resource` is true if the schema describes a whole API object.
    pub(super) fn compile(schema: Props<'_>, resource: bool) -> Option<Self> {
        let rules = schema.x_kubernetes_validations();
        if rules.is_empty() {
            return None;
        }
        let decl = Decl::from_schema(schema.raw()?, "selfType", resource)?;
        Some(Self {
            rules: rules.iter().map(|rule| compile(rule, &decl)).collect(),
            is_scalar: !matches!(schema.type_(), "object" | "array"),
            decl,
        })
    }
}

/// Returns the CEL environment of a rule, with `self` and optionally `oldSelf`.
fn environment(decl: &Decl, with_old: bool, optional_old: bool) -> Env {
    let env = Env::new().variable("self", decl.clone());
    match (with_old, optional_old) {
        (false, _) => env,
        (true, false) => env.variable("oldSelf", decl.clone()),
        (true, true) => env.variable("oldSelf", Type::optional(decl.ty())),
    }
}

fn compile(rule: ValidationRule<'_>, decl: &Decl) -> Rule {
    let optional_old = rule.optional_old_self() == Some(true);
    let expression = rule.rule().trim();
    let plain = environment(decl, false, false).compile(expression);
    let with_old = environment(decl, true, optional_old);
    let (program, is_transition) = match plain {
        Ok(program) => (Ok(program), false),
        Err(error) => match with_old.compile(expression) {
            Ok(program) => (Ok(program), true),
            Err(_) => (Err(error), false),
        },
    };
    let message_env = environment(decl, is_transition, optional_old);
    let message_expression = rule.message_expression().trim();
    Rule {
        message: rule.message().trim().to_owned(),
        message_expression: (!message_expression.is_empty())
            .then(|| message_env.compile(message_expression).ok())
            .flatten(),
        reason: rule.reason().unwrap_or_default().trim().to_owned(),
        field_path: rule.field_path().trim().trim_start_matches('.').to_owned(),
        text: expression.to_owned(),
        program,
        is_transition,
        optional_old,
    }
}

/// Finds errors in the CEL rules of a schema and its nested schemas. The schema must already have passed validation.
pub(crate) fn check(schema: &Value, path: &FieldPath) -> ErrorList {
    let mut check = Check::default();
    check.schema(Props::new(schema), true, 1, path);
    if check.total > TOTAL_COST {
        let why = too_costly(
            "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema",
            check.total,
            TOTAL_COST,
        );
        check.errors.push(FieldError::forbidden(path, why));
    }
    check.errors
}

/// The limit on the estimated cost of one CEL rule (`StaticEstimatedCostLimit`). The next constant limits the total of
/// all rules in a schema.
const RULE_COST: u64 = 10_000_000;
const TOTAL_COST: u64 = 100_000_000;

fn too_costly(what: &str, cost: u64, limit: u64) -> String {
    #[allow(clippy::cast_precision_loss)]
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

#[derive(Default)]
struct Check {
    errors: ErrorList,
    total: u64,
}

impl Check {
    /// Checks the rules of a schema node. `times` is the maximum number of times that the node can occur in an object.
    fn schema(&mut self, schema: Props<'_>, resource: bool, times: u64, path: &FieldPath) {
        let rules = schema.x_kubernetes_validations();
        if !rules.is_empty()
            && let Some(decl) = schema
                .raw()
                .and_then(|raw| Decl::from_schema(raw, "selfType", resource))
        {
            for (index, rule) in rules.iter().enumerate() {
                self.rule(
                    rule,
                    &decl,
                    times,
                    &path.child("x-kubernetes-validations").index(index),
                );
            }
        }
        for (name, property) in schema.properties().iter() {
            self.schema(property, false, times, &path.child("properties").key(name));
        }
        for (field, most) in [
            (Props::ADDITIONAL_PROPERTIES, schema.max_properties()),
            (Props::ITEMS, schema.max_items()),
        ] {
            if let Some(below) = subschema(schema, field) {
                let most = most.unwrap_or(1).max(1).unsigned_abs();
                self.schema(below, false, times.saturating_mul(most), &path.child(field));
            }
        }
    }

    fn rule(&mut self, rule: ValidationRule<'_>, decl: &Decl, times: u64, path: &FieldPath) {
        let (text, message) = (rule.rule(), rule.message());
        if text.trim().is_empty() {
            let why = "rule is not specified";
            return self.errors.push(FieldError::required(&path.child("rule"), why));
        }
        if message.trim().contains('\n') {
            let why = "must not contain line breaks";
            self.errors
                .push(FieldError::invalid(&path.child("message"), message, why));
        } else if text.trim().contains('\n') && message.trim().is_empty() {
            let why = "message must be specified if rule contains line breaks";
            self.errors
                .push(FieldError::required(&path.child("message"), why));
        }
        let invalid = |field, why: String| FieldError::invalid(&path.child(field), rule.raw().cloned(), why);
        let compiled = compile(rule, decl);
        let env = environment(decl, compiled.is_transition, compiled.optional_old);
        match &compiled.program {
            Err(why) => self
                .errors
                .push(invalid("rule", format!("compilation failed: {why}"))),
            Ok(program) if program.ty() != &Type::Bool => {
                self.errors
                    .push(invalid("rule", "must evaluate to a bool".to_owned()));
            }
            Ok(program) => {
                let cost = env.estimate(program).max.saturating_mul(times);
                if cost > RULE_COST {
                    let why = too_costly("estimated rule cost", cost, RULE_COST);
                    self.errors.push(FieldError::forbidden(&path.child("rule"), why));
                }
                self.total = self.total.saturating_add(cost);
            }
        }
        let expression = rule.message_expression();
        if !expression.is_empty() {
            match env.compile(expression) {
                Err(error) => self.errors.push(invalid("messageExpression", error.to_string())),
                Ok(program) if program.ty() != &Type::String => {
                    let why = "messageExpression must evaluate to a string";
                    self.errors.push(invalid("messageExpression", why.to_owned()));
                }
                Ok(_) => {}
            }
        }
    }
}

/// Evaluates all validation rules of the schema against an object.
pub(super) fn evaluate(node: &Node, new: &Value, old: Option<&Value>) -> ErrorList {
    let mut evaluator = Evaluator {
        budget: BUDGET,
        exhausted: false,
        errors: ErrorList::new(),
    };
    evaluator.value(node, new, old, &FieldPath::default());
    evaluator.errors
}

struct Evaluator {
    budget: u64,
    exhausted: bool,
    errors: ErrorList,
}

impl Evaluator {
    fn value(&mut self, node: &Node, new: &Value, old: Option<&Value>, path: &FieldPath) {
        // Ratcheting: unchanged values are accepted even if they violate newer rules.
        if !node.below.rules || self.exhausted || new.is_null() || old == Some(new) {
            return;
        }
        let old = old.filter(|old| !old.is_null());
        if let Some(rules) = &node.rules {
            for rule in &rules.rules {
                self.rule(rules, rule, new, old, path);
                if self.exhausted {
                    return;
                }
            }
        }
        match new {
            Value::Object(map) => {
                for (key, value) in map {
                    let before = old.and_then(|old| old.get(key));
                    if let Some(property) = node.property(key) {
                        self.value(property, value, before, &path.child(key));
                    } else if let Some(additional) = &node.additional {
                        self.value(additional, value, before, &path.key(key));
                    }
                }
            }
            Value::Array(list) => {
                let Some(items) = &node.items else { return };
                for (index, item) in list.iter().enumerate() {
                    let before = same_item(&node.list, item, old);
                    self.value(items, item, before, &path.index(index));
                }
            }
            _ => {}
        }
    }

    fn rule(&mut self, rules: &Rules, rule: &Rule, new: &Value, old: Option<&Value>, path: &FieldPath) {
        let program = match &rule.program {
            Ok(program) => program,
            Err(why) => return self.fail(path, format!("rule compile error: compilation failed: {why}")),
        };
        if rule.is_transition && old.is_none() && !rule.optional_old {
            return;
        }
        let mut run = Run::with_budget(self.budget);
        let typed = |value| CelValue::typed(value, &rules.decl);
        let before = match old.map(typed).transpose() {
            Ok(before) => before,
            Err(error) => return self.fail(path, format!("{error} evaluating rule: {}", rule.text)),
        };
        match typed(new) {
            Ok(value) => run.set("self", value),
            Err(error) => return self.fail(path, format!("{error} evaluating rule: {}", rule.text)),
        };
        if rule.is_transition {
            let before = if rule.optional_old {
                CelValue::Optional(before.map(std::sync::Arc::new))
            } else {
                before.unwrap_or(CelValue::Null)
            };
            run.set("oldSelf", before);
        }
        let outcome = run.evaluate(program);
        let message = match &outcome {
            Ok(CelValue::Bool(true)) | Err(_) => None,
            Ok(_) => Some(message(&mut run, rule)),
        };
        self.budget = self.budget.saturating_sub(run.spent());
        match outcome {
            Err(error) if error.is_cost() && self.budget == 0 => {
                self.exhausted = true;
                self.fail(path, EXHAUSTED.to_owned());
            }
            Err(error) if error.is_cost() => {
                self.exhausted = true;
                self.fail(
                    path,
                    format!(
                        "'{error}': no further validation rules will be run due to call cost exceeds limit for rule: {}",
                        rule.text
                    ),
                );
            }
            Err(error) => self.fail(path, format!("{error} evaluating rule: {}", rule.text)),
            Ok(_) => {
                if let Some(message) = message {
                    self.report_violation(rules, rule, new, path, message);
                }
            }
        }
    }

    fn fail(&mut self, path: &FieldPath, why: String) {
        self.errors.push(FieldError::invalid_without_value(path, why));
    }

    /// Adds the error for a rule that evaluated to false.
    fn report_violation(
        &mut self,
        rules: &Rules,
        rule: &Rule,
        value: &Value,
        path: &FieldPath,
        message: String,
    ) {
        let path = if rule.field_path.is_empty() {
            path.clone()
        } else {
            path.child(&rule.field_path)
        };
        self.errors.push(match rule.reason.as_str() {
            "FieldValueForbidden" => FieldError::forbidden(&path, message),
            "FieldValueRequired" => FieldError::required(&path, message),
            "FieldValueDuplicate" => FieldError::duplicate(&path, value.clone()),
            _ if rules.is_scalar => FieldError::invalid(&path, value.clone(), message),
            _ => FieldError::invalid_without_value(&path, message),
        });
    }
}

/// The message for a value that violates the rule.
fn message<'a>(run: &mut Run<'a>, rule: &'a Rule) -> String {
    let said = rule.message_expression.as_ref().and_then(|program| {
        let value = run.evaluate(program).ok()?.to_json().ok()?;
        let text = value.as_str()?.trim().to_owned();
        (!text.is_empty() && !text.contains('\n')).then_some(text)
    });
    match said {
        Some(text) => text,
        None if rule.message.is_empty() => format!("failed rule: {}", rule.text),
        None => rule.message.clone(),
    }
}
