//! What all controllers build on: plans, caches, and the runner that executes the plans.

pub mod action;
pub mod compacting;
pub mod count;
pub mod default_tolerations;
#[cfg(not(test))]
pub mod instances;
pub mod invalid_writes;
pub mod node_state;
pub mod object;
pub mod packing;
pub mod path_segment;
pub mod placement;
pub mod pod_state;
pub mod pod_template;
pub mod proportion;
pub mod runner;
pub mod selecting;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod trimming;
