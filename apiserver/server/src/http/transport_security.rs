//! The header `Strict-Transport-Security` (RFC 6797).

use http::HeaderValue;
use std::str::FromStr;

/// The directives of the header. They are parsed from a list with commas.
#[derive(Debug, Clone)]
pub struct TransportSecurity(pub(crate) HeaderValue);

#[derive(Debug, thiserror::Error)]
#[error("{0:?} is none of max-age=SECONDS, includeSubDomains and preload")]
pub struct UnknownDirective(String);

impl FromStr for TransportSecurity {
    type Err = UnknownDirective;

    fn from_str(list: &str) -> Result<Self, Self::Err> {
        let is_known = |directive: &str| match directive.strip_prefix("max-age=") {
            Some(seconds) => seconds.parse::<u64>().is_ok(),
            None => matches!(directive, "includeSubDomains" | "preload"),
        };
        if let Some(unknown) = list.split(',').find(|directive| !is_known(directive)) {
            return Err(UnknownDirective(unknown.to_owned()));
        }
        let value = HeaderValue::try_from(list.replace(',', "; "));
        value.map(Self).map_err(|_| UnknownDirective(list.to_owned()))
    }
}
