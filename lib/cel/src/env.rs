//! The variables and functions that an expression can use.

use crate::decl::Decl;
use crate::types::Type;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The environment in which expressions are compiled: the declared variables and their types.
#[derive(Debug, Clone, Default)]
pub struct Env {
    variables: BTreeMap<String, Arc<Decl>>,
    objects: BTreeMap<Arc<str>, Arc<Decl>>,
    pub(crate) computed: Vec<(String, Type)>,
    pub(crate) mutations: bool,
    pub(crate) bindings: bool,
}

impl Env {
    pub fn new() -> Self {
        Self::default()
    }

    /// Declares a variable. Its name may contain dots, as in `authorizer.requestResource`.
    #[must_use]
    pub fn variable(mut self, name: &str, decl: impl Into<Decl>) -> Self {
        let decl = Arc::new(decl.into());
        decl.objects(&mut self.objects);
        self.variables.insert(name.to_owned(), decl);
        self
    }

    /// Removes the declaration of a variable.
    #[must_use]
    pub fn without(mut self, name: &str) -> Self {
        self.variables.remove(name);
        self
    }

    /// Declares `variables.NAME`, whose value is another expression. The variables must later be passed to
    /// [`crate::Run::compute`] in the order in which they were declared.
    pub fn computed(&mut self, name: &str, ty: Type) {
        self.computed.push((name.to_owned(), ty));
    }

    /// Allows expressions to construct `Object{...}` and `JSONPatch{...}`.
    #[must_use]
    pub fn mutations(mut self) -> Self {
        self.mutations = true;
        self
    }

    /// Allows new expressions to use `cel.bind`.
    #[must_use]
    pub(crate) fn bindings(mut self) -> Self {
        self.bindings = true;
        self
    }

    pub(crate) fn variable_decl(&self, name: &str) -> Option<&Arc<Decl>> {
        self.variables.get(name)
    }

    pub(crate) fn object(&self, name: &str) -> Option<&Arc<Decl>> {
        self.objects.get(name)
    }
}
