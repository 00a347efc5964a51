//! Limits on the data that is generated from a pod's spec.
//! A small spec can refer to a large object many times.

/// The longest grace period: 100 years. Runtimes in Go count nanoseconds, which overflow after 292 years.
pub const MAX_GRACE_SECONDS: i64 = 100 * 365 * 24 * 3600;

/// The error for exceeding a [`Budget`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the size of {what} exceeds the limit of {limit_bytes} bytes")]
pub struct TooLarge {
    what: &'static str,
    limit_bytes: usize,
}

/// Counts bytes against a limit.
#[derive(Debug)]
pub struct Budget {
    left: usize,
    exceeded: TooLarge,
}

impl Budget {
    /// Creates a budget. `what` names the limited data in the error message.
    pub fn new(what: &'static str, limit_bytes: usize) -> Self {
        Self {
            left: limit_bytes,
            exceeded: TooLarge { what, limit_bytes },
        }
    }

    /// Subtracts `bytes` from the budget.
    ///
    /// # Errors
    /// When fewer bytes are left.
    pub fn spend(&mut self, bytes: usize) -> Result<(), TooLarge> {
        self.left = self.left.checked_sub(bytes).ok_or(self.exceeded)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
