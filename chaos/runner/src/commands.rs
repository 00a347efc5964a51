//! The steps of a scenario that run a command.

use crate::check::{self, CommandError};
use anyhow::Context as _;
use chaos_engine::Plan;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::task::JoinSet;

pub struct Commands<'a> {
    plan: &'a Plan,
    profile: &'a str,
    /// The task of each active step, by the step's index.
    running: RefCell<BTreeMap<usize, JoinSet<Result<(), CommandError>>>>,
}

impl<'a> Commands<'a> {
    pub fn new(plan: &'a Plan, profile: &'a str) -> Self {
        Self {
            plan,
            profile,
            running: RefCell::default(),
        }
    }

    pub fn begin(&self, step: usize) -> anyhow::Result<()> {
        let command = self.plan.steps.get(step).and_then(|step| step.command.as_deref());
        let mut shell = check::shell(command.context("the step has no command")?);
        shell.env("TRIREME_PROFILE", self.profile);
        let mut task = JoinSet::new();
        task.spawn(check::run(shell, Duration::MAX));
        self.running.borrow_mut().insert(step, task);
        Ok(())
    }

    /// Says why the command hasn't succeeded, if that is so. It is asked once, at the end of its step.
    pub fn failure(&self, step: usize) -> Option<String> {
        match self.running.borrow_mut().get_mut(&step)?.try_join_next() {
            Some(Ok(Ok(()))) => None,
            Some(Ok(Err(error))) => Some(format!("the command has failed ({error})")),
            Some(Err(_)) | None => Some("the command hadn't ended within `for`, and was killed".to_owned()),
        }
    }

    /// Kills the command if it still runs.
    pub fn end(&self, step: usize) {
        self.running.borrow_mut().remove(&step);
    }

    pub fn end_all(&self) {
        self.running.borrow_mut().clear();
    }
}
