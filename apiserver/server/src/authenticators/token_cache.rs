//! A bounded cache of the tokens whose signature is valid.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The maximum number of tokens, which is enough for 150,000 pods. They take about 13 MiB.
const MAX_TOKENS: usize = 200_000;
/// For how many of them the claims are kept too, in 3 MiB at most.
const MAX_CLAIMS: usize = 1024;

/// The SHA-256 digest of a token.
pub(super) type TokenDigest = [u8; 32];

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Lookup<T> {
    Unknown,
    /// The signature is valid, but the claims must be parsed.
    Verified,
    Decoded(Arc<T>),
}

pub(super) struct TokenCache<T> {
    tokens: BTreeMap<TokenDigest, Option<Arc<T>>>,
    /// The tokens that were inserted with claims, oldest first.
    with_claims: VecDeque<TokenDigest>,
}

impl<T> TokenCache<T> {
    pub(super) fn new() -> Self {
        Self {
            tokens: BTreeMap::new(),
            with_claims: VecDeque::new(),
        }
    }

    pub(super) fn get(&self, digest: &TokenDigest) -> Lookup<T> {
        match self.tokens.get(digest) {
            None => Lookup::Unknown,
            Some(None) => Lookup::Verified,
            Some(Some(claims)) => Lookup::Decoded(Arc::clone(claims)),
        }
    }

    /// Records a token whose signature is valid.
    pub(super) fn insert(&mut self, digest: TokenDigest, claims: Option<Arc<T>>) {
        if self.tokens.len() >= MAX_TOKENS && !self.tokens.contains_key(&digest) {
            self.evict_after(digest);
        }
        if claims.is_some() {
            if self.with_claims.len() >= MAX_CLAIMS
                && let Some(oldest) = self.with_claims.pop_front()
                && let Some(kept) = self.tokens.get_mut(&oldest)
            {
                *kept = None;
            }
            self.with_claims.push_back(digest);
        }
        self.tokens.insert(digest, claims);
    }

    /// Evicts the token with the next digest, which is a random choice. Always evicting the first one
    /// would fill the cache with expired tokens that have high digests.
    fn evict_after(&mut self, digest: TokenDigest) {
        let next = self.tokens.range(digest..).chain(&self.tokens).next();
        if let Some((&evicted, _)) = next {
            self.tokens.remove(&evicted);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, Lookup, MAX_CLAIMS, MAX_TOKENS, TokenCache, TokenDigest};

    fn digest(number: usize) -> TokenDigest {
        let mut digest = [0; 32];
        digest[..8].copy_from_slice(&(number as u64).to_be_bytes());
        digest
    }

    #[test]
    fn the_tokens_of_150_000_pods_stay_verified_and_only_the_latest_keep_their_claims() {
        let mut cache = TokenCache::new();
        for number in 0..150_000 {
            cache.insert(digest(number), Some(Arc::new(number)));
        }
        assert_eq!(cache.tokens.len(), 150_000);
        assert_eq!(cache.tokens.values().flatten().count(), MAX_CLAIMS);
        assert_eq!(cache.with_claims.len(), MAX_CLAIMS);
        assert_eq!(cache.get(&digest(0)), Lookup::Verified);
        assert_eq!(cache.get(&digest(149_999)), Lookup::Decoded(Arc::new(149_999)));
        assert_eq!(cache.get(&digest(150_000)), Lookup::Unknown);
    }

    #[test]
    fn a_full_cache_evicts_one_old_token_for_each_new_one() {
        let mut cache = TokenCache::<()>::new();
        for number in 1..=MAX_TOKENS {
            cache.insert(digest(2 * number), None);
        }
        // The first has no successor, the next two are the lowest, and the last is already known.
        let added = [usize::MAX, 3, 5, 100].map(digest);
        for token in added {
            cache.insert(token, None);
            assert_eq!(cache.tokens.len(), MAX_TOKENS);
        }
        for token in added {
            assert_eq!(cache.get(&token), Lookup::Verified);
        }
    }
}
