//! Lets nodes join a local cluster.

use jiff::Timestamp;
use support::Random;
use trireme_machines::token::Token;
use trireme_machines::tokens::{self, Right};

/// Makes a bootstrap token with which nodes can join until `hours` from now.
///
/// # Errors
/// When the API server refuses.
pub async fn create_token(
    client: &kube::Client,
    random: &Random,
    _now: Timestamp,
    hours: u32,
) -> anyhow::Result<String> {
    let token = Token::new(random, String::new(), false);
    tokens::put(client, random, &token, Right::Node, hours, None).await?;
    Ok(token.bootstrap())
}
