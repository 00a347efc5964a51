//! Races connection attempts that start one after another, as Happy Eyeballs does (RFC 8305, section 5).

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use std::time::Duration;
use tokio::time::timeout;

/// How long an attempt runs before the next one joins it. A webhook's timeout may be as short as a second.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Returns the first success, or else the last failure. Returns `None` if there are no attempts.
/// A slow attempt isn't cancelled, because the later ones may be no better.
pub(super) async fn first_success<T, E>(
    attempts: Vec<impl Future<Output = Result<T, E>>>,
) -> Option<Result<T, E>> {
    let mut waiting = attempts.into_iter();
    let mut running = FuturesUnordered::new();
    let mut failure = None;
    loop {
        running.extend(waiting.next());
        match timeout(ATTEMPT_DELAY, running.next()).await {
            Ok(Some(Ok(success))) => return Some(Ok(success)),
            Ok(Some(Err(error))) => failure = Some(error),
            Ok(None) => return failure.map(Err),
            Err(_elapsed) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, first_success};

    #[tokio::test(start_paused = true)]
    async fn a_failed_or_slow_attempt_is_followed_by_the_next() {
        for (attempts, expected) in [
            (vec![], None),
            (vec![(100, Ok("first")), (0, Ok("unneeded"))], Some(Ok("first"))),
            (vec![(0, Err("refused")), (0, Ok("next"))], Some(Ok("next"))),
            (vec![(900, Ok("slow")), (0, Ok("next"))], Some(Ok("next"))),
            (vec![(5000, Ok("slow")), (0, Err("refused"))], Some(Ok("slow"))),
            (vec![(5000, Err("dead")), (0, Err("refused"))], Some(Err("dead"))),
        ] {
            let attempts = attempts.into_iter().map(|(millis, result)| async move {
                tokio::time::sleep(Duration::from_millis(millis)).await;
                result
            });
            assert_eq!(first_success(attempts.collect()).await, expected);
        }
    }
}
