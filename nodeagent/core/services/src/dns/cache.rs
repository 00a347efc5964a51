//! Caches the responses of upstream resolvers, because a busy node looks up the same few names
//! again and again.
//!
//! Invariants:
//! - A cached response is used only for an identical query, including its EDNS options: a response that one
//!   client accepts may be too large for another.
//! - TTLs count down while a response is cached, as they do in a resolver.
//! - Failures and truncated responses are never cached.

use super::wire::{RecordTtl, number, question_end, records};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The maximum number of cached responses, similar to CoreDNS's.
/// A full cache evicts the response that expires first.
const MAX_ENTRIES: usize = 10_000;
/// The longest time that a response is cached. This is the default of CoreDNS in clusters.
const MAX_SECONDS: u32 = 30;

/// The maximum combined size of a cached query and its response. It bounds the cache to tens of megabytes.
const MAX_EXCHANGE_BYTES: usize = 2048;
const TRUNCATED: u8 = 0x02;
const CODE: u8 = 0x0f;
const NO_ERROR: u8 = 0;
const NXDOMAIN: u8 = 3;

/// A cache of DNS responses for one transport, UDP or TCP. Callers pass the time from a monotonic clock.
#[derive(Debug, Default)]
pub struct DnsCache {
    responses: BTreeMap<Vec<u8>, Entry>,
    /// The cache keys in the order in which they expire.
    expiry: BTreeSet<(Duration, Vec<u8>)>,
}

#[derive(Debug)]
struct Entry {
    response: Vec<u8>,
    ttls: Vec<RecordTtl>,
    since: Duration,
    until: Duration,
}

impl DnsCache {
    /// Returns the cached response to `query`, with its TTLs reduced by its age.
    pub fn get(&self, query: &[u8], now: Duration) -> Option<Vec<u8>> {
        let entry = self.responses.get(&key(query)?)?;
        if now >= entry.until {
            return None;
        }
        let age = u32::try_from(now.saturating_sub(entry.since).as_secs()).unwrap_or(u32::MAX);
        let mut response = entry.response.clone();
        for record in &entry.ttls {
            let left = record.ttl.saturating_sub(age).to_be_bytes();
            response
                .get_mut(record.ttl_at..record.ttl_at + 4)?
                .copy_from_slice(&left);
        }
        // Copy the query's ID and the letter case of its name into the response, because some
        // clients check both.
        let end = question_end(query)?;
        response.get_mut(..2)?.copy_from_slice(query.get(..2)?);
        response.get_mut(12..end)?.copy_from_slice(query.get(12..end)?);
        Some(response)
    }

    /// Caches `response` if it is cacheable.
    pub fn put(&mut self, query: &[u8], response: &[u8], now: Duration) {
        let Some((key, ttls, seconds)) = cacheable(query, response) else {
            return;
        };
        self.remove(&key);
        while self.responses.len() >= MAX_ENTRIES {
            let Some((_, first)) = self.expiry.pop_first() else {
                break;
            };
            self.responses.remove(&first);
        }
        let until = now + Duration::from_secs(seconds.into());
        self.expiry.insert((until, key.clone()));
        let entry = Entry {
            response: response.to_vec(),
            ttls,
            since: now,
            until,
        };
        self.responses.insert(key, entry);
    }

    fn remove(&mut self, key: &Vec<u8>) {
        if let Some(old) = self.responses.remove(key) {
            self.expiry.remove(&(old.until, key.clone()));
        }
    }
}

/// Builds the cache key: the query without its ID, and with the queried name in lower case.
fn key(query: &[u8]) -> Option<Vec<u8>> {
    let end = question_end(query)?;
    let mut key = query.get(2..)?.to_vec();
    key.get_mut(10..end - 2)?.make_ascii_lowercase();
    Some(key)
}

fn cacheable(query: &[u8], response: &[u8]) -> Option<(Vec<u8>, Vec<RecordTtl>, u32)> {
    if query.len() + response.len() > MAX_EXCHANGE_BYTES {
        return None;
    }
    let key = key(query)?;
    let flags = *response.get(2)?;
    let code = response.get(3)? & CODE;
    if flags & TRUNCATED != 0 || !matches!(code, NO_ERROR | NXDOMAIN) {
        return None;
    }
    // Don't cache a response whose question differs from the query's.
    let end = question_end(query)?;
    let question = query.get(12..end + 4)?;
    if !response.get(12..end + 4)?.eq_ignore_ascii_case(question) {
        return None;
    }
    let ttls = records(response)?;
    let is_negative = code == NXDOMAIN || number(response, 6)? == 0;
    let seconds = if is_negative {
        ttls.iter().find_map(|record| record.negative_ttl)?
    } else {
        ttls.iter().map(|record| record.ttl).min()?
    };
    (seconds > 0).then(|| (key, ttls, seconds.min(MAX_SECONDS)))
}

#[cfg(test)]
mod tests {
    use super::{DnsCache, MAX_ENTRIES};
    use crate::dns::{DnsOutcome, DnsZone, respond};
    use hickory_proto::op::{Message, Query, ResponseCode};
    use hickory_proto::rr::rdata::{A, SOA};
    use hickory_proto::rr::{Name, RData, Record, RecordType};
    use std::time::Duration;

    fn name(text: &str) -> Name {
        let mut name = Name::from_ascii(text).expect("a name");
        name.set_fqdn(true);
        name
    }

    fn query(id: u16, domain: &str) -> Message {
        let mut query = Message::query();
        query.metadata.id = id;
        query.add_query(Query::query(name(domain), RecordType::A));
        query
    }

    fn response(query: &Message, ttl: u32) -> Message {
        let mut response = Message::response(query.metadata.id, query.metadata.op_code);
        response.add_query(query.queries[0].clone());
        let data = RData::A(A::new(192, 0, 2, 1));
        response.add_answer(Record::from_rdata(query.queries[0].name().clone(), ttl, data));
        response
    }

    fn bytes(message: &Message) -> Vec<u8> {
        message.to_vec().expect("a message")
    }

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn a_response_is_kept_while_it_lives_and_grows_older() {
        let mut cache = DnsCache::default();
        let first = query(7, "example.com");
        cache.put(&bytes(&first), &bytes(&response(&first, 20)), at(100));
        let second = bytes(&query(9, "Example.COM"));
        let entry = cache.get(&second, at(105)).expect("kept");
        assert_eq!(&entry[12..25], &second[12..25], "the client's own spelling");
        let entry = Message::from_vec(&entry).expect("a message");
        assert_eq!((entry.metadata.id, entry.answers[0].ttl), (9, 15));
        assert_eq!(cache.get(&second, at(120)), None);
        // Whatever its TTL, a response expires from the cache after 30 s.
        cache.put(&bytes(&first), &bytes(&response(&first, 3600)), at(200));
        assert!(cache.get(&second, at(229)).is_some());
        assert_eq!(cache.get(&second, at(230)), None);
        assert_eq!(cache.get(&bytes(&query(9, "example.org")), at(201)), None);
    }

    #[test]
    fn a_denial_is_kept_as_long_as_its_zone_says_and_a_failure_never() {
        let mut cache = DnsCache::default();
        let request = query(7, "absent.example.com");
        let mut denial = response(&request, 20);
        denial.answers.clear();
        denial.metadata.response_code = ResponseCode::NXDomain;
        cache.put(&bytes(&request), &bytes(&denial), at(0));
        assert_eq!(cache.get(&bytes(&request), at(1)), None, "no zone says how long");
        let soa = SOA::new(name("ns.example.com"), name("admin.example.com"), 1, 2, 3, 4, 10);
        denial.add_authority(Record::from_rdata(name("example.com"), 900, RData::SOA(soa)));
        cache.put(&bytes(&request), &bytes(&denial), at(0));
        assert!(cache.get(&bytes(&request), at(9)).is_some());
        assert_eq!(cache.get(&bytes(&request), at(10)), None);
        let mut failure = response(&request, 20);
        failure.metadata.response_code = ResponseCode::ServFail;
        cache.put(&bytes(&request), &bytes(&failure), at(20));
        assert_eq!(cache.get(&bytes(&request), at(21)), None);
    }

    #[test]
    fn a_full_cache_lets_go_what_expires_first() {
        let mut cache = DnsCache::default();
        for number in 0..=MAX_ENTRIES {
            let request = query(1, &format!("n{number}.example.com"));
            let ttl = if number == 5 { 1 } else { 20 };
            cache.put(&bytes(&request), &bytes(&response(&request, ttl)), at(0));
        }
        let entry = |number: usize| {
            let request = bytes(&query(1, &format!("n{number}.example.com")));
            cache.get(&request, at(0)).is_some()
        };
        assert!(!entry(5) && entry(0) && entry(MAX_ENTRIES));
        assert_eq!(cache.responses.len(), cache.expiry.len());
    }

    #[test]
    fn broken_messages_are_neither_kept_nor_found() {
        let mut cache = DnsCache::default();
        let request = query(7, "example.com");
        let (request, whole) = (bytes(&request), bytes(&response(&request, 20)));
        for length in 0..whole.len() {
            cache.put(&request, &whole[..length], at(0));
            cache.put(&whole[..length], &whole, at(0));
            let _ = cache.get(&whole[..length], at(0));
        }
        assert_eq!(cache.get(&request, at(0)), None);
    }

    #[test]
    fn large_dns_responses_are_not_cached() {
        let query = b"\0\x07\x01\0\0\x01\0\0\0\0\0\0\x01a\x01b\0\0\x01\0\x01";
        let DnsOutcome::Reply(mut response) = respond(&DnsZone::new("b"), query, false) else {
            panic!("no response");
        };
        for (bytes, is_kept) in [(1500, true), (60_000, false)] {
            response.resize(bytes, 0);
            let mut cache = DnsCache::default();
            cache.put(query, &response, Duration::ZERO);
            assert_eq!(cache.get(query, Duration::ZERO).is_some(), is_kept);
        }
    }
}
