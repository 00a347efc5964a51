//! Lets nodes join a local cluster.

use jiff::Timestamp;
use support::Random;
use trireme_machines::token::Token;
use trireme_machines::tokens::{self, TokenRole};

/// Creates a bootstrap token for nodes that is valid for `hours`.
///
/// # Errors
/// When the API server rejects the request.
pub async fn create_token(
    client: &kube::Client,
    random: &Random,
    _now: Timestamp,
    hours: u32,
) -> anyhow::Result<String> {
    let token = Token::new(random, String::new(), false);
    tokens::put(client, random, &token, TokenRole::Node, hours, None).await?;
    Ok(token.bootstrap())
}
