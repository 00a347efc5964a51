//! Runs a Trireme member as a process of the benchmark.

use kvstore_server::{ClusterPeer, DataDir, Member, MemberConfig};
use kvstore_storage::RocksOptions;
use support::{Env, telemetry};
use tokio_util::sync::CancellationToken;

/// The subcommand that runs this program as a member: `member NAME FOLDER CLIENT_ADDRESS NAME=PEER_ADDRESS…`.
pub const COMMAND: &str = "member";

pub fn run() {
    telemetry::init(telemetry::Format::Text);
    let arguments: Vec<String> = std::env::args().skip(2).collect();
    let [name, dir, client, peers @ ..] = arguments.as_slice() else {
        panic!("{COMMAND} NAME FOLDER CLIENT NAME=PEER…");
    };
    let initial_cluster: Vec<ClusterPeer> = peers
        .iter()
        .map(|peer| {
            let (name, address) = peer.split_once('=').unwrap();
            ClusterPeer {
                name: name.to_owned(),
                peer_urls: Some(address)
                    .filter(|address| !address.is_empty())
                    .map(|address| format!("http://{address}"))
                    .into_iter()
                    .collect(),
            }
        })
        .collect();
    let listen = peers
        .iter()
        .filter_map(|peer| peer.strip_prefix(name.as_str())?.strip_prefix('='))
        .find(|address| !address.is_empty())
        .map(str::to_owned);
    let data = DataDir::Directory(dir.into(), RocksOptions::default());
    let config = MemberConfig {
        peer_listen: listen,
        initial_cluster,
        ..MemberConfig::single(name, data, client)
    };
    let runtime = kvstore_server::runtime().unwrap();
    let member = Member::new(config, Env::production()).unwrap();
    runtime.block_on(member.run(CancellationToken::new())).unwrap();
}
