//! Keeps one namespace's long plans from occupying the threads that all controllers and informers share.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use support::CpuShare;

/// What a namespace gets, for all controllers together. Its writes and their events take about as much again.
const THREADS: f64 = 0.25;

#[derive(Default)]
pub(super) struct PlanningTime(Mutex<BTreeMap<String, Arc<CpuShare>>>);

impl PlanningTime {
    /// Runs `planning` within the share of `namespace`. Plans for cluster-scoped objects have no limit.
    pub(super) async fn run<F: Future + Unpin>(&self, namespace: &str, planning: F) -> F::Output {
        if namespace.is_empty() {
            return planning.await;
        }
        self.share_of(namespace).run(planning).await
    }

    fn share_of(&self, namespace: &str) -> Arc<CpuShare> {
        let mut all = self.0.lock();
        if let Some(share) = all.get(namespace) {
            return Arc::clone(share);
        }
        all.retain(|_, share| Arc::strong_count(share) > 1 || !share.is_unspent());
        let share = Arc::new(CpuShare::new(THREADS));
        all.insert(namespace.to_owned(), Arc::clone(&share));
        share
    }
}

#[cfg(test)]
mod tests {
    use super::PlanningTime;
    use std::time::Duration;
    use tokio::time::{Instant, advance};

    /// Makes plans that each hold the thread for `millis`.
    /// Returns for how many milliseconds they rested in all.
    async fn rest(time: &PlanningTime, namespace: &str, plans: u32, millis: u64) -> u128 {
        let began = Instant::now();
        let each = Duration::from_millis(millis);
        let plan = || time.run(namespace, Box::pin(advance(each)));
        for _ in 0..plans {
            plan().await;
        }
        began.elapsed().saturating_sub(each * plans).as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_namespace_with_long_plans_rests() {
        let time = PlanningTime::default();
        assert_eq!(rest(&time, "heavy", 3, 125).await, 0);
        assert_eq!(rest(&time, "heavy", 5, 125).await, 125 + 4 * 375);
        assert_eq!(rest(&time, "light", 1, 0).await, 0);
        assert_eq!(rest(&time, "heavy", 1, 0).await, 375);
        assert_eq!(rest(&time, "light", 1000, 4).await, 0);
        assert_eq!(rest(&time, "", 20, 125).await, 0);
        assert_eq!(rest(&time, "paused", 2, 60_000).await, 1000);
        assert_eq!(time.0.lock().len(), 1);
    }
}
