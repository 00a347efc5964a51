//! Remembers who impersonates with the verb `impersonate`, so that it is tried first for them.
//! That saves a denied check for each request, which may be a call of a webhook. It grants nothing.

use parking_lot::RwLock;
use std::collections::BTreeSet;

/// When so many users are remembered, all are forgotten.
const MAX_USERS: usize = 1024;

#[derive(Default)]
pub(crate) struct Impersonators {
    unconstrained: RwLock<BTreeSet<String>>,
}

impl Impersonators {
    pub(crate) fn is_unconstrained(&self, user: &str) -> bool {
        self.unconstrained.read().contains(user)
    }

    pub(crate) fn note(&self, user: &str, is_unconstrained: bool) {
        let mut users = self.unconstrained.write();
        if !is_unconstrained {
            users.remove(user);
            return;
        }
        if users.len() >= MAX_USERS {
            users.clear();
        }
        users.insert(user.to_owned());
    }
}
