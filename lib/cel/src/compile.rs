//! Compiles an expression in an environment, and estimates its cost.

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

    /// Estimates the cost of evaluating `program` from the declared sizes.
    pub fn estimate(&self, program: &Program) -> CostEstimate {
        estimate(self, &program.root)
    }
}
