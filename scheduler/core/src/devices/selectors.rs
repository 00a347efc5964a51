//! Evaluates CEL device selectors, and caches the results.
//!
//! An expression is compiled once, and evaluated once for each device until the driver publishes the device
//! again. Thousands of nodes can then be compared without evaluating anything.

use super::pools::Pools;
use k8s_openapi::api::resource::v1::{Device as Published, DeviceAttribute};
use kubecel::{Attribute, CompileError, Device, Env, EvalError, Program, Run, SELECTOR_BUDGET, device_env};
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;

/// The most expressions that are cached. Clusters normally have a handful; the limit guards
/// against generated ones.
const MAX_EXPRESSIONS: usize = 500;
/// The CEL cost budget of one scheduling attempt. The next attempt continues with the remaining devices.
const ATTEMPT_BUDGET: u64 = 10 * SELECTOR_BUDGET;
/// The fixed cost that is charged for each evaluation on a device.
const DEVICE_COST: u64 = 20;
/// The steps of regular expressions that count as a cost of 1.
/// An evaluation that reaches its own limit on steps then uses up the attempt's budget.
const REGEX_STEPS_PER_COST: u64 = 50;

/// The reason why a selector has no result for a device. The text appears in the pod's events.
#[derive(Debug, thiserror::Error)]
pub(super) enum SelectorError {
    #[error("CEL compile error: {0}")]
    Compile(CompileError),
    #[error("CEL runtime error: {0}")]
    Evaluate(EvalError),
    #[error("CEL runtime error: attribute {0}: unsupported attribute value")]
    UnsupportedAttribute(String),
    #[error("CEL runtime error: {0}")]
    InvalidDevice(Box<dyn Error + Send + Sync>),
    #[error("not evaluated, because the pod's selectors are too many or too costly")]
    NotEvaluated,
}

static NOT_EVALUATED: SelectorError = SelectorError::NotEvaluated;

#[derive(Debug, Default)]
pub(super) struct Selectors {
    env: Option<Env>,
    by_expression: BTreeMap<String, CachedSelector>,
}

#[derive(Debug)]
struct CachedSelector {
    program: Result<Program, SelectorError>,
    /// The results by slice name, in the order of the slice's devices.
    verdicts: BTreeMap<String, Vec<Verdict>>,
}

/// Whether a selector selects a device, or why this can't be determined.
type Verdict = Result<bool, SelectorError>;

impl Selectors {
    /// Evaluates a pod's expressions for all devices without a cached result, until the budget runs out.
    pub(super) fn judge<'a>(&mut self, expressions: impl Iterator<Item = &'a str>, pools: &Pools) {
        let mut wanted = BTreeSet::new();
        for expression in expressions {
            wanted.insert(expression);
            if wanted.len() == MAX_EXPRESSIONS {
                break;
            }
        }
        wanted.iter().for_each(|expression| self.compile(expression));
        if self.by_expression.len() > MAX_EXPRESSIONS {
            self.by_expression
                .retain(|expression, _| wanted.contains(expression.as_str()));
        }
        let mut selectors: Vec<_> = self
            .by_expression
            .iter_mut()
            .filter(|(expression, _)| wanted.contains(expression.as_str()))
            .collect();
        let mut spent = 0;
        // Evaluate slice by slice, so that some nodes have complete results even if the budget runs out.
        for (name, slice) in pools.slices() {
            for (_, judge) in &mut selectors {
                let Ok(program) = &judge.program else { continue };
                let done = judge.verdicts.get(name).map_or(0, Vec::len);
                for device in slice.devices().iter().skip(done) {
                    if spent >= ATTEMPT_BUDGET {
                        return;
                    }
                    let verdict = verdict(program, &slice.object.spec.driver, device, &mut spent);
                    judge.verdicts.entry(name.clone()).or_default().push(verdict);
                }
            }
        }
    }

    fn compile(&mut self, expression: &str) {
        if self.by_expression.contains_key(expression) {
            return;
        }
        let program = self.env.get_or_insert_with(device_env).compile(expression);
        let judge = CachedSelector {
            program: program.map_err(SelectorError::Compile),
            verdicts: BTreeMap::new(),
        };
        self.by_expression.insert(expression.to_owned(), judge);
    }

    /// Removes the results for the devices of a slice.
    pub(super) fn forget(&mut self, slice: &str) {
        for judge in self.by_expression.values_mut() {
            judge.verdicts.remove(slice);
        }
    }

    /// Returns the cached result of an expression for a device.
    ///
    /// # Errors
    /// Fails if the expression didn't compile, failed on the device, or wasn't evaluated for it.
    pub(super) fn selects(
        &self,
        expression: &str,
        slice: &str,
        index: usize,
    ) -> Result<bool, &SelectorError> {
        let judge = self.by_expression.get(expression).ok_or(&NOT_EVALUATED)?;
        if let Err(error) = &judge.program {
            return Err(error);
        }
        let verdict = judge.verdicts.get(slice).and_then(|verdicts| verdicts.get(index));
        match verdict {
            Some(Ok(selected)) => Ok(*selected),
            Some(Err(error)) => Err(error),
            None => Err(&NOT_EVALUATED),
        }
    }
}

fn verdict(program: &Program, driver: &str, device: &Published, spent: &mut u64) -> Verdict {
    *spent += DEVICE_COST;
    let attributes = device.attributes.iter().flatten();
    let attributes = attributes.map(|(name, value)| {
        let value = attribute(value).ok_or_else(|| SelectorError::UnsupportedAttribute(name.clone()))?;
        Ok((name.as_str(), value))
    });
    let capacity = device.capacity.iter().flatten();
    let device = Device {
        driver,
        allows_multiple_allocations: device.allow_multiple_allocations == Some(true),
        attributes: attributes.collect::<Result<_, SelectorError>>()?,
        capacity: capacity
            .map(|(name, capacity)| (name.as_str(), capacity.value.0.as_str()))
            .collect(),
    };
    let mut run = Run::with_budget(SELECTOR_BUDGET);
    let value = device
        .value()
        .map_err(|error| SelectorError::InvalidDevice(error.into()))?;
    run.set("device", value);
    let verdict = run.test(program).map_err(SelectorError::Evaluate);
    *spent += run.spent().min(SELECTOR_BUDGET) + run.regex_steps() / REGEX_STEPS_PER_COST;
    verdict
}

fn attribute(value: &DeviceAttribute) -> Option<Attribute<'_>> {
    let int = value.int.map(Attribute::Int);
    let text = || value.string.as_deref().map(Attribute::String);
    let version = || value.version.as_deref().map(Attribute::Version);
    int.or(value.bool.map(Attribute::Bool))
        .or_else(text)
        .or_else(version)
}

#[cfg(test)]
mod tests {
    use super::{Published, device_env, verdict};

    #[test]
    fn the_steps_of_regular_expressions_are_charged_to_the_attempt() {
        let cost = |pattern: &str| {
            let program = device_env().compile(&format!("device.driver.matches('{pattern}')"));
            let program = program.expect("compiled");
            let mut spent = 0;
            let selected = verdict(&program, &"a".repeat(63), &Published::default(), &mut spent);
            assert!(!selected.expect("evaluated"));
            spent
        };
        // Upstream's cost is the same for patterns of the same length.
        assert!(cost("(?:a?){900}b") > 10 * cost("(?:bbbbbbb)b"));
    }
}
