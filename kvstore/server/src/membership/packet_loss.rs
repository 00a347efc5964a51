//! A member whose own link loses packets avoids leading.
//!
//! Both ends of a link see its losses. They are this member's if it has no quorum without lossy links, and
//! the member at the other end has a steady one. So nothing moves if all links are equally bad.
//! The member still votes and serves its clients, and it leads if no other does.
//!
//! Members probe each other once a second. A link is lossy if 4 of the last 20 responses were late, with
//! quick ones between them. Delays don't count while the member lacks CPU time or sends much data.
//!
//! The verdict also reaches the other elections of this process. Servers with an external store get none.

use crate::consensus::Consensus;
use crate::election::{PROBE_INTERVAL, Quality, Voters};
use futures::future::join_all;
use kvstore_core::MemberId;
use std::time::Duration;
use support::{Env, Fitness, HandOver};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// A verdict lasts this long, because the calls that would confirm it get lost too.
const VERDICT_TTL: Duration = Duration::from_secs(30);
/// The losses that lead to a verdict have lasted about this long.
const DETECTION_TIME: Duration = Duration::from_secs(15);

/// Keeps the verdict on this member's link, tells it to the other components of the process, and
/// transfers the leadership.
pub async fn avoid_leading_if_lossy(consensus: Consensus, env: Env, cancel: CancellationToken) {
    let watch = async {
        let mut rule = HandOver::new(DETECTION_TIME);
        let mut lossy_until = Instant::now();
        let mut leading_since = None;
        loop {
            sleep(PROBE_INTERVAL).await;
            let better = better_connected(&consensus).await;
            let now = Instant::now();
            if !better.is_empty() {
                lossy_until = now + VERDICT_TTL;
            }
            publish(&consensus, &env, now < lossy_until);
            if now >= lossy_until || !consensus.view().is_leader {
                leading_since = None;
                continue;
            }
            let lasted = DETECTION_TIME + (now - *leading_since.get_or_insert(now));
            let candidates = better.into_iter().map(|id| (id, Fitness::Untried));
            if let Some(next) = rule.successor(lasted, candidates, now) {
                tracing::warn!("giving up the leadership, because this member's link loses packets");
                rule.handed_over(now);
                leading_since = None;
                if let Err(status) = consensus.transfer_leader(next, DETECTION_TIME).await {
                    tracing::warn!(%status, "failed to transfer leadership away from a lossy link");
                }
            }
        }
    };
    cancel.run_until_cancelled(watch).await;
    publish(&consensus, &env, false);
}

fn publish(consensus: &Consensus, env: &Env, is_lossy: bool) {
    if std::mem::replace(&mut consensus.contact().links.lock().is_own_lossy, is_lossy) == is_lossy {
        return;
    }
    if is_lossy {
        tracing::warn!("this machine's link loses packets; leaving leaderships to the others")
    } else {
        tracing::info!("this machine competes for leaderships again")
    }
    if let Some(process) = &env.machine_faults {
        process.set_lossy_link(is_lossy);
    }
}

/// The voters that would lead better. A member with good links sends no message for this.
async fn better_connected(consensus: &Consensus) -> Vec<MemberId> {
    let [mut lossy, down] =
        [Quality::Lossy, Quality::Down].map(|quality| consensus.contact().links.lock().with(quality));
    let sets = consensus.voter_sets();
    if Voters(&sets).is_quorum(|id| !lossy.contains(&id) && !down.contains(&id)) {
        return Vec::new();
    }
    lossy.retain(|id| sets.iter().all(|voters| voters.contains(id)));
    let inspections = join_all(lossy.iter().map(|id| consensus.inspect(*id, None))).await;
    let better = lossy.into_iter().zip(inspections).filter(|(member, inspection)| {
        let Some(report) = inspection else {
            return false;
        };
        let is_steady = |id: MemberId| id != consensus.id && report.steady_peers.contains(&id.0);
        !report.unfit && Voters(&sets).is_quorum(|id| id == *member || is_steady(id))
    });
    better.map(|(member, _)| member).collect()
}
