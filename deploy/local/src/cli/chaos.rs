//! The subcommands of `trireme chaos`.

pub use chaos_runner::cli::NO_VERDICT;

use crate::cli::Selected;
use chaos_runner::cli::{Operator, Run};
use clap::{Args, Subcommand};
use trireme_machines::cli::Target;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Inject a series of faults and judge the outcome; exits with 0 if passed, 1 if failed, 2
    /// without a verdict
    Run(RunArgs),
    /// Test an operator under API faults, in a cluster created with `--api-faults`; exits like `run`
    Operator(OperatorArgs),
}

#[derive(Debug, Args)]
pub struct RunArgs {
    #[command(flatten)]
    pub selected: Selected,
    #[command(flatten)]
    pub options: Run,
}

#[derive(Debug, Args)]
pub struct OperatorArgs {
    #[command(flatten)]
    pub target: Target,
    #[command(flatten)]
    pub options: Operator,
}
