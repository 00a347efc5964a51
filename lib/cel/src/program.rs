//! Compiled expressions and their evaluation.

mod allowance;
mod folds;

use crate::ast::{Call, Ident, Kind, Literal, Node, Resolution, Select};
use crate::cost::{self, PER_CALL_LIMIT};
use crate::error::EvalError;
use crate::library::search;
use crate::types::Type;
use crate::value::{Key, Object, Outcome, Text, Value};
use allowance::Allowance;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum evaluation depth, including the composited variables that an expression evaluates.
const MAX_DEPTH: u16 = 2 * crate::parser::MAX_DEPTH;

/// A compiled and type-checked expression.
#[derive(Debug, Clone)]
pub struct Program {
    pub(crate) root: Node,
}

impl Program {
    /// Returns the result type, which is `Dyn` if it is only known at run time.
    pub fn ty(&self) -> &Type {
        &self.root.ty
    }

    /// Whether the expression refers to the variable `name`.
    pub fn uses(&self, name: &str) -> bool {
        fn uses(node: &Node, name: &str) -> bool {
            match &node.kind {
                Kind::Ident(ident) => ident.name == name && matches!(ident.resolution, Resolution::Variable),
                kind => kind.parts().into_iter().any(|part| uses(part, name)),
            }
        }
        uses(&self.root, name)
    }
}

/// An evaluation context: the values of the variables, and the cost spent so far.
#[derive(Debug)]
pub struct Run<'a> {
    variables: Vec<(&'a str, Value<'a>)>,
    computed: Vec<Computed<'a>>,
    locals: Vec<Value<'a>>,
    /// The limit on the total cost of all expressions in this run.
    budget: u64,
    spent: u64,
    /// The total cost at which the current expression is aborted.
    limit: u64,
    allowance: Allowance,
    depth: u16,
}

#[derive(Debug)]
struct Computed<'a> {
    name: &'a str,
    program: &'a Program,
    /// The variable's cached value. It is computed when the variable is first used.
    value: Option<Outcome<'a>>,
}

impl Default for Run<'_> {
    fn default() -> Self {
        Self::new()
    }
}

impl<'a> Run<'a> {
    pub fn new() -> Self {
        Self::with_budget(u64::MAX)
    }

    /// Creates an evaluation context with a total cost limit of `budget`. Each expression is also limited to
    /// [`PER_CALL_LIMIT`].
    pub fn with_budget(budget: u64) -> Self {
        Self {
            variables: Vec::new(),
            computed: Vec::new(),
            locals: Vec::new(),
            budget,
            spent: 0,
            limit: 0,
            allowance: Allowance::FULL,
            depth: 0,
        }
    }

    /// Sets the value of a variable.
    pub fn set(&mut self, name: &'a str, value: Value<'a>) -> &mut Self {
        match self.variables.iter_mut().find(|(known, _)| *known == name) {
            Some((_, old)) => *old = value,
            None => self.variables.push((name, value)),
        }
        self
    }

    /// Sets the expression of a composited variable. Calls must have the same order as those of
    /// [`crate::Env::computed`]. The variable is evaluated at most once, when an expression first uses it.
    pub fn compute(&mut self, name: &'a str, program: &'a Program) -> &mut Self {
        self.computed.push(Computed {
            name,
            program,
            value: None,
        });
        self
    }

    /// Returns the total cost of all evaluations in this run.
    pub fn spent(&self) -> u64 {
        self.spent
    }

    /// Whether the evaluations together have exceeded the budget, and not only one of them its own limit.
    pub fn is_over_budget(&self) -> bool {
        self.spent > self.budget
    }

    /// Returns the steps that regular expressions took in the latest evaluation. The cost doesn't reflect
    /// them, because it depends on the length of a pattern and not on what its repetitions expand to.
    pub fn regex_steps(&self) -> u64 {
        self.allowance.steps.taken()
    }

    /// Evaluates a program and returns its value.
    ///
    /// # Errors
    /// Fails on a runtime error, or if a cost limit is exceeded.
    pub fn evaluate(&mut self, program: &'a Program) -> Outcome<'a> {
        self.limit = self.budget.min(self.spent.saturating_add(PER_CALL_LIMIT));
        // The memory and work limits are reset only if there are no composited variables, whose cached values
        // outlive an expression.
        if self.computed.is_empty() {
            self.allowance = Allowance::FULL;
        }
        self.locals.clear();
        self.eval(&program.root)
    }

    /// Evaluates a program that must return a boolean.
    ///
    /// # Errors
    /// Fails like [`Run::evaluate`], or if the result isn't a boolean.
    pub fn test(&mut self, program: &'a Program) -> Result<bool, EvalError> {
        match self.evaluate(program)? {
            Value::Bool(value) => Ok(value),
            other => Err(EvalError::new(format!(
                "expected a value of type bool, got one of type {}",
                other.ty()
            ))),
        }
    }

    fn charge(&mut self, cost: u64) -> Result<(), EvalError> {
        self.spent = self.spent.saturating_add(cost);
        if self.spent > self.limit {
            return Err(EvalError::too_costly());
        }
        Ok(())
    }

    fn eval(&mut self, node: &'a Node) -> Outcome<'a> {
        if self.depth >= MAX_DEPTH {
            return Err(EvalError::too_costly());
        }
        self.depth += 1;
        let outcome = self.eval_kind(node);
        self.depth -= 1;
        if let (Kind::List(_) | Kind::Map(_) | Kind::Struct(_) | Kind::Fold(_), Ok(value)) =
            (&node.kind, &outcome)
        {
            self.allowance.make(value)?;
        }
        outcome
    }

    fn eval_kind(&mut self, node: &'a Node) -> Outcome<'a> {
        match &node.kind {
            Kind::Literal(literal) => Ok(literal.into()),
            Kind::Ident(ident) => self.ident(ident),
            Kind::Select(select) => self.select(select),
            Kind::Logic(and, terms) => self.logic(*and, terms),
            Kind::Conditional(parts) => match self.eval(&parts[0])? {
                Value::Bool(true) => self.eval(&parts[1]),
                Value::Bool(false) => self.eval(&parts[2]),
                _ => Err(EvalError::no_such_overload()),
            },
            Kind::Call(call) => self.call(call),
            Kind::Fold(fold) => self.fold(fold),
            Kind::Bind(bind) => {
                let value = self.eval(&bind.value)?;
                self.locals.push(value);
                let result = self.eval(&bind.body);
                self.locals.pop();
                result
            }
            Kind::List(_) | Kind::Map(_) | Kind::Struct(_) => self.literal(node),
        }
    }

    fn ident(&mut self, ident: &'a Ident) -> Outcome<'a> {
        match &ident.resolution {
            Resolution::Local(index) => {
                self.charge(1)?;
                Ok(self.locals[*index].clone())
            }
            Resolution::Variable => {
                self.charge(1)?;
                let found = self.variables.iter().find(|(name, _)| *name == ident.name);
                found
                    .map(|(_, value)| value.clone())
                    .ok_or_else(|| EvalError::new(format!("no such attribute(s): {}", ident.name)))
            }
            Resolution::Computed(index) => {
                self.charge(2)?;
                self.computed(*index)
            }
            Resolution::Type(ty) => Ok(Value::Type(Arc::new(ty.clone()))),
            Resolution::Unresolved => Err(EvalError::new(format!("no such attribute(s): {}", ident.name))),
        }
    }

    fn computed(&mut self, index: usize) -> Outcome<'a> {
        let Some(found) = self.computed.get(index) else {
            return Err(EvalError::new(
                "no expression was provided for a composited variable",
            ));
        };
        if let Some(value) = &found.value {
            return value.clone();
        }
        let name = found.name;
        let program = found.program;
        // A composited variable's expression numbers its own local variables from zero, so it
        // needs an empty scope.
        let locals = std::mem::take(&mut self.locals);
        // A variable has its own limit, and its cost doesn't count against that of the expression.
        let (limit, before) = (self.limit, self.spent);
        self.limit = self.budget.min(before.saturating_add(PER_CALL_LIMIT));
        let value = self.eval(&program.root).map_err(|error| {
            if error.is_cost() {
                error
            } else {
                EvalError::new(format!("composited variable {name:?} fails to evaluate: {error}"))
            }
        });
        self.limit = self.budget.min(limit.saturating_add(self.spent - before));
        self.locals = locals;
        self.computed[index].value = Some(value.clone());
        value
    }

    fn select(&mut self, select: &'a Select) -> Outcome<'a> {
        let operand = self.eval(&select.operand)?;
        if !select.test {
            self.charge(1)?;
        }
        let (operand, optional) = match operand {
            Value::Optional(None) if select.test => return Ok(Value::Bool(false)),
            Value::Optional(None) => return Ok(Value::none()),
            Value::Optional(Some(value)) => ((*value).clone(), true),
            value => (value, select.optional),
        };
        let found = match &operand {
            Value::Map(map) => map.field(&select.field),
            Value::Object(object) => object.fields.get(&select.field).cloned().map(Ok),
            Value::List(_) => return Err(EvalError::new("unsupported index type 'string' in list")),
            // `null` and scalars have no fields, so `has` is false for them.
            _ => None,
        };
        match found {
            found if select.test => Ok(Value::Bool(found.is_some())),
            Some(value) if optional => value.map(Value::some),
            None if optional => Ok(Value::none()),
            Some(value) => value,
            None => Err(EvalError::no_such_key(&select.field)),
        }
    }

    /// Evaluates `&&` or `||`. An error in one term is ignored if another term determines the result.
    fn logic(&mut self, and: bool, terms: &'a [Node]) -> Outcome<'a> {
        let mut failed = None;
        for term in terms {
            match self.eval(term) {
                Ok(Value::Bool(value)) if value != and => return Ok(Value::Bool(value)),
                Ok(Value::Bool(_)) => {}
                Ok(_) => failed = failed.or(Some(EvalError::no_such_overload())),
                Err(error) if error.is_cost() => return Err(error),
                Err(error) => failed = failed.or(Some(error)),
            }
        }
        failed.map_or(Ok(Value::Bool(and)), Err)
    }

    fn call(&mut self, call: &'a Call) -> Outcome<'a> {
        let mut args = Vec::with_capacity(call.args.len() + 1);
        if let Some(target) = &call.target {
            args.push(self.eval(target)?);
            // `or` and `orValue` short-circuit: their argument isn't evaluated if the optional has a value.
            if let (Value::Optional(Some(value)), "or" | "orValue") = (&args[0], call.function.as_str()) {
                self.charge(1)?;
                let whole = call.function == "or";
                return Ok(if whole { args.remove(0) } else { (**value).clone() });
            }
        }
        for arg in &call.args {
            args.push(self.eval(arg)?);
        }
        let is_lookup = allowance::is_lookup(&call.function, &args);
        if !is_lookup {
            self.allowance.call(&call.function, &args)?;
        }
        self.charge(cost::for_call(call, &args))?;
        let is_search = matches!(call.function.as_str(), "matches" | "find" | "findAll");
        let computed = match args.get(1) {
            Some(Value::String(text)) if is_search && call.regex.is_none() => {
                Some(self.allowance.compile_pattern(text)?)
            }
            _ => None,
        };
        let result = match call.regex.as_ref().or(computed.as_ref()) {
            Some(pattern) => search(&call.function, pattern, &args, &mut self.allowance.steps),
            None => {
                // An index works on every value, as the selection of a field does.
                let is_index = matches!(call.function.as_str(), "_[_]" | "_[?_]");
                let mut overloads = call.overloads.iter();
                let overload = overloads.find(|overload| is_index || overload.accepts(&args));
                (overload.ok_or_else(EvalError::no_such_overload)?.call)(&args)
            }
        }?;
        self.charge(cost::for_result(call, &result))?;
        if !is_lookup {
            self.allowance.make(&result)?;
        }
        Ok(result)
    }

    /// Evaluates a list, map or object literal. Constant lists and maps cost nothing.
    fn literal(&mut self, node: &'a Node) -> Outcome<'a> {
        let constant = node.is_constant();
        match &node.kind {
            Kind::List(items) => {
                let mut made = Vec::with_capacity(items.len());
                for item in items {
                    made.extend(self.element(&item.value, item.optional)?);
                }
                self.charge(if constant { 0 } else { cost::LIST })?;
                Ok(Value::list(made))
            }
            Kind::Map(entries) => {
                let mut made: BTreeMap<Key<'a>, Value<'a>> = BTreeMap::new();
                for entry in entries {
                    let key = self.eval(&entry.key)?.key()?;
                    let Some(value) = self.element(&entry.value, entry.optional)? else {
                        continue;
                    };
                    made.insert(key, value);
                }
                self.charge(if constant { 0 } else { cost::MAP })?;
                Ok(Value::map(made))
            }
            Kind::Struct(made) => {
                let mut fields = BTreeMap::new();
                for field in &made.fields {
                    if let Some(value) = self.element(&field.value, field.optional)? {
                        fields.insert(field.name.clone(), value);
                    }
                }
                self.charge(cost::STRUCT)?;
                let type_name = made.type_name.clone();
                Ok(Value::Object(Arc::new(Object { type_name, fields })))
            }
            _ => Err(EvalError::no_such_overload()),
        }
    }

    /// Evaluates an element of a literal. An optional element is unwrapped, and is `None` if it has no value.
    fn element(&mut self, node: &'a Node, optional: bool) -> Result<Option<Value<'a>>, EvalError> {
        match self.eval(node)? {
            Value::Optional(value) if optional => Ok(value.map(|value| (*value).clone())),
            _ if optional => Err(EvalError::no_such_overload()),
            value => Ok(Some(value)),
        }
    }
}

impl<'a> From<&'a Literal> for Value<'a> {
    fn from(literal: &'a Literal) -> Self {
        match literal {
            Literal::Null => Self::Null,
            Literal::Bool(value) => Self::Bool(*value),
            Literal::Int(value) => Self::Int(*value),
            Literal::Uint(value) => Self::Uint(*value),
            Literal::Double(value) => Self::Double(*value),
            Literal::String(text) => Self::String(Text::Borrowed(text)),
            Literal::Bytes(bytes) => Self::Bytes(bytes.as_slice().into()),
        }
    }
}
