//! Finds a member of the store that is in touch with a quorum.

use futures::StreamExt as _;
use futures::stream::FuturesOrdered;
use proto::etcdserverpb::Member;
use support::Env;
use trireme_config::members::Members;
use trireme_config::pki::Pki;

/// A member that has passed a linearizable read: it has every write that was acknowledged before.
pub struct Current {
    /// `host:port`.
    pub endpoint: String,
    /// All members of its store.
    pub members: Vec<Member>,
}

impl Current {
    /// Whether its store has a member with this peer URL.
    pub fn lists(&self, peer_url: &str) -> bool {
        let mut urls = self.members.iter().flat_map(|member| &member.peer_ur_ls);
        urls.any(|url| url == peer_url)
    }
}

/// The first of `endpoints` that passes a linearizable read. All are asked at once.
///
/// # Errors
/// When the keys can't be read.
pub async fn find(env: &Env, pki: &Pki, endpoints: &[String]) -> anyhow::Result<Option<Current>> {
    let mut asked = FuturesOrdered::new();
    for endpoint in endpoints {
        let member = Members::new(env, pki, vec![endpoint.clone()])?;
        asked.push_back(async move { (endpoint.clone(), member.list().await) });
    }
    while let Some((endpoint, listed)) = asked.next().await {
        if let Ok(members) = listed {
            return Ok(Some(Current { endpoint, members }));
        }
    }
    Ok(None)
}
