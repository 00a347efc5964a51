//! Compiles an expression in an environment, and estimates its cost.

mod strict;

use crate::cost::{CostEstimate, estimate};
use crate::env::Env;
use crate::error::CompileError;
use crate::program::Program;
use crate::{checker, parser};

impl Env {
    /// Parses and type-checks an expression.
    ///
    /// # Errors
    /// Returns the first syntax error, or all type errors.
    pub fn compile(&self, source: &str) -> Result<Program, CompileError> {
        let mut root = parser::parse(source).map_err(|issue| CompileError::new(source, vec![issue]))?;
        let issues = checker::check(self, &mut root, source.len());
        if issues.is_empty() {
            Ok(Program { root })
        } else {
            Err(CompileError::new(source, issues))
        }
    }

    /// Compiles an expression that is being written to the API. [`Env::compile`] also accepts a few things
    /// that upstream rejects, because stored expressions may have them.
    ///
    /// # Errors
    /// Fails like [`Env::compile`], or with what only upstream rejects.
    pub fn compile_new(&self, source: &str) -> Result<Program, CompileError> {
        let program = self.compile(source)?;
        let issues = strict::check(self, source, &program.root);
        if issues.is_empty() {
            Ok(program)
        } else {
            Err(CompileError::new(source, issues))
        }
    }

    /// Estimates the cost of evaluating `program` from the declared sizes.
    pub fn estimate(&self, program: &Program) -> CostEstimate {
        estimate(self, &program.root)
    }
}
