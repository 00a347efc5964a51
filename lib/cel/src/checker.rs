//! The type checker: infers the type of every subexpression, selects overloads, and resolves identifiers.
//!
//! Follows `checker/checker.go` of `cel-go`, with the validators that Kubernetes turns on
//! (`staging/src/k8s.io/apiserver/pkg/cel/environment/base.go`, 1.36).

mod literals;

use crate::ast::{Call, Fold, FoldKind, Ident, Kind, Literal, Node, Resolution, Select};
use crate::env::Env;
use crate::error::Issue;
use crate::library::{overloads, type_named};
use crate::types::{Substitutions, Type, most_general};

/// `JSONPatch` and `Object` are the types that only mutating admission policies can construct.
const PATCH: &str = "JSONPatch";
const OBJECT: &str = "Object";

/// Type-checks and annotates the tree of an expression of `length` bytes, and returns the errors.
pub(crate) fn check(env: &Env, root: &mut Node, length: usize) -> Vec<Issue> {
    let mut checker = Checker {
        env,
        substitutions: Substitutions::new(length),
        params: 0,
        scope: Vec::new(),
        issues: Vec::new(),
    };
    checker.check(root);
    checker.substitute_all(root);
    if checker.substitutions.is_exhausted() {
        let message = "the types in this expression are too large".to_owned();
        return vec![Issue { at: 0, message }];
    }
    if checker.issues.is_empty() {
        literals::check(root, false, &mut 0, &mut checker.issues);
    }
    checker.issues
}

struct Checker<'e> {
    env: &'e Env,
    substitutions: Substitutions,
    /// The number of type parameters allocated so far.
    params: u32,
    /// The variables bound by enclosing macros, with the innermost last.
    scope: Vec<(String, Type)>,
    issues: Vec<Issue>,
}

impl Checker<'_> {
    fn issue(&mut self, at: u32, message: String) -> Type {
        self.issues.push(Issue { at, message });
        Type::Error
    }

    fn undeclared(&mut self, at: u32, name: &str) -> Type {
        self.issue(at, format!("undeclared reference to '{name}' (in container '')"))
    }

    fn mismatch(&mut self, at: u32, expected: &Type, found: &Type) -> Type {
        let expected = self.substitutions.resolve(expected, false);
        let found = self.substitutions.resolve(found, false);
        self.issue(at, format!("expected type '{expected}' but found '{found}'"))
    }

    fn fresh(&mut self) -> Type {
        self.params += 1;
        Type::Param(self.params - 1)
    }

    fn check(&mut self, node: &mut Node) -> Type {
        let at = node.at;
        let ty = match &mut node.kind {
            Kind::Literal(literal) => literal.ty(),
            Kind::Ident(ident) => self.ident(at, ident),
            Kind::Select(_) => self.select(node),
            Kind::Logic(_, terms) => {
                for term in terms {
                    let ty = self.check(term);
                    if !self.substitutions.fit(&ty, &Type::Bool) {
                        self.mismatch(term.at, &Type::Bool, &ty);
                    }
                }
                Type::Bool
            }
            Kind::Conditional(parts) => {
                let [condition, yes, no] = &mut **parts;
                let given = [self.check(condition), self.check(yes), self.check(no)];
                self.choice(at, &given)
            }
            Kind::Call(call) => self.call(at, call),
            Kind::List(items) => {
                let mut of = None;
                for item in items {
                    let ty = self.check(&mut item.value);
                    let ty = self.given(item.value.at, ty, item.optional);
                    of = Some(self.join(of, ty));
                }
                Type::list(of.unwrap_or_else(|| self.fresh()))
            }
            Kind::Map(entries) => {
                let mut key = None;
                let mut value = None;
                for entry in entries {
                    let ty = self.check(&mut entry.key);
                    key = Some(self.join(key, ty));
                    let ty = self.check(&mut entry.value);
                    let ty = self.given(entry.value.at, ty, entry.optional);
                    value = Some(self.join(value, ty));
                }
                let key = key.unwrap_or_else(|| self.fresh());
                Type::map(key, value.unwrap_or_else(|| self.fresh()))
            }
            Kind::Struct(made) => {
                for field in &mut made.fields {
                    let ty = self.check(&mut field.value);
                    self.given(field.value.at, ty, field.optional);
                }
                let name = made.type_name.trim_start_matches('.');
                let object = name == OBJECT || name.starts_with("Object.");
                if self.env.mutations && (object || name == PATCH) {
                    self.patch_fields(name, made)
                } else {
                    self.undeclared(at, name)
                }
            }
            Kind::Fold(fold) => self.fold(at, fold),
            Kind::Bind(bind) => {
                let ty = self.check(&mut bind.value);
                self.scope.push((bind.name.clone(), ty));
                let ty = self.check(&mut bind.body);
                self.scope.pop();
                ty
            }
        };
        // Resolve the type now to enforce the size limit, before an enclosing expression can double its size.
        self.substitutions.resolve(&ty, false);
        let ty = if self.substitutions.is_exhausted() {
            Type::Error
        } else {
            ty
        };
        node.ty = ty.clone();
        ty
    }

    /// Replaces the type parameters in the whole tree with their inferred types.
    fn substitute_all(&self, node: &mut Node) {
        node.ty = self.substitutions.resolve(&node.ty, true);
        for part in node.kind.parts_mut() {
            self.substitute_all(part);
        }
    }

    fn patch_fields(&mut self, name: &str, made: &crate::ast::Struct) -> Type {
        if name == PATCH {
            for field in &made.fields {
                let known = matches!(field.name.as_str(), "op" | "path" | "from" | "value");
                if !known {
                    self.issue(field.at, format!("undefined field '{}'", field.name));
                } else if field.name != "value" && !self.substitutions.fit(&Type::String, &field.value.ty) {
                    let given = self.substitutions.resolve(&field.value.ty, false);
                    let name = &field.name;
                    self.issue(
                        field.at,
                        format!("expected type of field '{name}' is 'string' but provided type is '{given}'"),
                    );
                }
            }
        }
        Type::object(name)
    }

    /// Returns the type of an element of a list, map or object literal.
    /// An optional element (`?x`) must have an optional type, which is unwrapped.
    fn given(&mut self, at: u32, ty: Type, optional: bool) -> Type {
        if !optional {
            return ty;
        }
        match self.substitutions.resolve(&ty, false) {
            Type::Optional(of) => (*of).clone(),
            Type::Dyn => Type::Dyn,
            other => self.mismatch(at, &Type::optional(other.clone()), &other),
        }
    }

    fn join(&mut self, before: Option<Type>, ty: Type) -> Type {
        match before {
            None => ty,
            Some(before) if self.substitutions.fit(&before, &ty) => most_general(&before, &ty).clone(),
            Some(_) => Type::Dyn,
        }
    }

    fn ident(&mut self, at: u32, ident: &mut Ident) -> Type {
        if let Some(index) = self.scope.iter().rposition(|(name, _)| *name == ident.name) {
            ident.resolution = Resolution::Local(index);
            return self.scope[index].1.clone();
        }
        if let Some(decl) = self.env.variable_decl(&ident.name) {
            ident.resolution = Resolution::Variable;
            return decl.ty();
        }
        if let Some(ty) = type_named(&ident.name) {
            ident.resolution = Resolution::Type(ty);
            return Type::Type;
        }
        self.undeclared(at, &ident.name)
    }

    fn select(&mut self, node: &mut Node) -> Type {
        if let Some(ty) = self.qualified(node) {
            return ty;
        }
        let at = node.at;
        let Kind::Select(select) = &mut node.kind else {
            return node.ty.clone();
        };
        let Select {
            operand,
            field,
            test,
            optional,
        } = &mut **select;
        if let Kind::Ident(ident) = &operand.kind
            && ident.name == "variables"
            && !self.env.computed.is_empty()
        {
            let known = self.env.computed.iter().any(|(name, _)| name == field);
            if !known {
                return self.issue(at, format!("undefined field '{field}'"));
            }
            // This is `has(variables.a)` with `a` declared, which is always true.
            node.kind = Kind::Literal(Literal::Bool(true));
            return Type::Bool;
        }
        let operand = self.check(operand);
        let ty = self.field(at, &operand, field);
        if *test {
            return Type::Bool;
        }
        match ty {
            Type::Optional(_) => ty,
            ty if *optional => Type::optional(ty),
            ty => ty,
        }
    }

    /// Resolves `a.b` as one qualified name of a variable, a composited variable or a type, if there is one.
    fn qualified(&mut self, node: &mut Node) -> Option<Type> {
        let name = node.qualified_name()?;
        let root = name.split('.').next()?;
        if self.scope.iter().any(|(local, _)| local == root) {
            return None;
        }
        let computed = name.strip_prefix("variables.").and_then(|name| {
            let index = self.env.computed.iter().position(|(known, _)| known == name)?;
            Some((Resolution::Computed(index), self.env.computed[index].1.clone()))
        });
        let (resolution, ty) = if let Some(found) = computed {
            found
        } else if let Some(decl) = self.env.variable_decl(&name) {
            (Resolution::Variable, decl.ty())
        } else {
            (Resolution::Type(type_named(&name)?), Type::Type)
        };
        node.kind = Kind::Ident(Ident { name, resolution });
        Some(ty)
    }

    fn field(&mut self, at: u32, operand: &Type, field: &str) -> Type {
        match self.substitutions.resolve(operand, false) {
            Type::Optional(inner) => match self.field(at, &inner, field) {
                ty @ Type::Optional(_) => ty,
                ty => Type::optional(ty),
            },
            Type::Map(of) => of.1.clone(),
            Type::Object(name) => match self.env.object(&name) {
                Some(decl) => match decl.field(field) {
                    Some(found) => found.ty(),
                    None => self.issue(at, format!("undefined field '{field}'")),
                },
                None => Type::Dyn,
            },
            param @ Type::Param(_) => {
                self.substitutions.fit(&Type::Dyn, &param);
                Type::Dyn
            }
            Type::Dyn | Type::Error => Type::Dyn,
            other => {
                self.issue(at, format!("type '{other}' does not support field selection"));
                Type::Dyn
            }
        }
    }

    fn call(&mut self, at: u32, call: &mut Call) -> Type {
        let mut given: Vec<Type> = call.args.iter_mut().map(|arg| self.check(arg)).collect();
        // `a.b.c(x)` calls the namespaced function `a.b.c`, if there is one.
        let namespaced = call.target.as_ref().and_then(|target| {
            let name = format!("{}.{}", target.qualified_name()?, call.function);
            overloads(&name).map(|_| name)
        });
        if let Some(name) = namespaced {
            call.function = name;
            call.target = None;
        }
        let member = call.target.is_some();
        if let Some(target) = &mut call.target {
            let ty = self.check(target);
            given.insert(0, ty);
        }
        let Some(declared) = overloads(&call.function) else {
            return self.undeclared(at, &call.function.clone());
        };
        let mut result: Option<Type> = None;
        for overload in declared.iter().filter(|overload| overload.member == member) {
            if overload.args.len() != given.len() {
                continue;
            }
            let base = self.params;
            self.params += overload.params;
            let wanted: Vec<Type> = overload.args.iter().map(|ty| ty.shifted(base)).collect();
            if !self.substitutions.fit_all(given.iter().zip(&wanted)) {
                continue;
            }
            call.overloads.push(overload);
            let ty = self.substitutions.resolve(&overload.result.shifted(base), false);
            result = Some(match result {
                Some(before) if before != ty => Type::Dyn,
                _ => ty,
            });
        }
        result.unwrap_or_else(|| self.no_overload(at, &call.function, &given, member))
    }

    fn no_overload(&mut self, at: u32, function: &str, given: &[Type], member: bool) -> Type {
        let shown: Vec<String> = given
            .iter()
            .map(|ty| self.substitutions.resolve(ty, true).to_string())
            .collect();
        let signature = if member {
            format!("{}.({})", shown[0], shown[1..].join(", "))
        } else {
            format!("({})", shown.join(", "))
        };
        self.issue(
            at,
            format!("found no matching overload for '{function}' applied to '{signature}'"),
        )
    }

    /// Checks the types of `condition ? a : b`. Some macros also expand to a conditional.
    fn choice(&mut self, at: u32, given: &[Type; 3]) -> Type {
        let result = self.fresh();
        let wanted = [Type::Bool, result.clone(), result.clone()];
        if self.substitutions.fit_all(given.iter().zip(&wanted)) {
            self.substitutions.resolve(&result, false)
        } else {
            self.no_overload(at, "_?_:_", given, false)
        }
    }

    fn fold(&mut self, at: u32, fold: &mut Fold) -> Type {
        let range = self.check(&mut fold.range);
        let range = self.substitutions.resolve(&range, false);
        let two = fold.second.is_some();
        let (first, second) = match &range {
            Type::List(of) if two => (Type::Int, (**of).clone()),
            Type::List(of) => ((**of).clone(), Type::Error),
            Type::Map(of) => (of.0.clone(), of.1.clone()),
            Type::Dyn | Type::Error | Type::Param(_) => {
                self.substitutions.fit(&Type::Dyn, &range);
                (Type::Dyn, Type::Dyn)
            }
            other => {
                let why = "cannot be range of a comprehension (must be list, map, or dynamic)";
                self.issue(fold.range.at, format!("expression of type '{other}' {why}"));
                (Type::Error, Type::Error)
            }
        };
        let outside = self.scope.len();
        self.scope.push((fold.variable.clone(), first.clone()));
        if let Some(name) = &fold.second {
            self.scope.push((name.clone(), second));
        }
        let filter = fold.filter.as_mut().map(|filter| self.check(filter));
        let body = self.check(&mut fold.body);
        self.scope.truncate(outside);
        let result = match fold.kind {
            FoldKind::All | FoldKind::Exists => {
                if !self.substitutions.fit(&body, &Type::Bool) {
                    self.mismatch(fold.body.at, &Type::Bool, &body);
                }
                return Type::Bool;
            }
            FoldKind::ExistsOne => {
                self.choice(at, &[body, Type::Int, Type::Int]);
                return Type::Bool;
            }
            FoldKind::Filter => {
                let result = Type::list(first);
                return self.choice(at, &[body, result.clone(), result]);
            }
            FoldKind::List => Type::list(body),
            FoldKind::Map => Type::map(first, body),
            FoldKind::MapEntry => {
                let entries = Type::map(self.fresh(), self.fresh());
                if !self.substitutions.fit(&body, &entries) {
                    return self.no_overload(at, "cel.@mapInsert", &[entries, body], false);
                }
                self.substitutions.resolve(&entries, false)
            }
        };
        match filter {
            Some(filter) => self.choice(at, &[filter, result.clone(), result]),
            None => result,
        }
    }
}

impl Literal {
    pub(crate) fn ty(&self) -> Type {
        match self {
            Self::Null => Type::Null,
            Self::Bool(_) => Type::Bool,
            Self::Int(_) => Type::Int,
            Self::Uint(_) => Type::Uint,
            Self::Double(_) => Type::Double,
            Self::String(_) => Type::String,
            Self::Bytes(_) => Type::Bytes,
        }
    }
}
