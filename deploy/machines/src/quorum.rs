//! Finds a store member that can reach a quorum.

use futures::StreamExt as _;
use futures::stream::FuturesOrdered;
use proto::etcdserverpb::Member;
use support::Env;
use trireme_config::members::Members;
use trireme_config::pki::Pki;

/// A member that has served a linearizable read, so it has every write that was acknowledged before that.
pub struct Current {
    /// The member's client address, as `host:port`.
    pub endpoint: String,
    /// The member list that it returned.
    pub members: Vec<Member>,
}

impl Current {
    /// Whether the member list includes this peer URL.
    pub fn lists(&self, peer_url: &str) -> bool {
        let mut urls = self.members.iter().flat_map(|member| &member.peer_ur_ls);
        urls.any(|url| url == peer_url)
    }
}

/// Returns the first of `endpoints` that serves a linearizable read. All are queried concurrently.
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
