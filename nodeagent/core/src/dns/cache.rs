//! Answers of the node's resolvers, kept as long as they may be: a busy node asks the same few names again and again.
//!
//! Invariants:
//! - An answer is given only to the question that it was the answer to, options included: what one client takes may be
//!   too large for another.
//! - Times to live count down while an answer is kept, as they do in a resolver.
//! - Failures and truncated answers are never kept.

use super::wire::{RecordPlace, number, question_end, records};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The maximum number of answers. Beyond it, the one that expires first is removed. As in CoreDNS, whose names are
/// mostly shorter.
const MAX_ANSWERS: usize = 10_000;
/// The longest time that an answer is kept: the default of CoreDNS in clusters.
const MAX_SECONDS: u32 = 30;

/// Larger exchanges are rare and aren't kept, so that a full cache has tens of megabytes.
const MAX_EXCHANGE_BYTES: usize = 2048;
const TRUNCATED: u8 = 0x02;
const CODE: u8 = 0x0f;
const NO_ERROR: u8 = 0;
const NO_SUCH_NAME: u8 = 3;

/// A cache for one transport. Times come from any monotonic clock.
#[derive(Debug, Default)]
pub struct DnsCache {
    answers: BTreeMap<Vec<u8>, Kept>,
    /// The answers in the order in which they expire.
    expiry: BTreeSet<(Duration, Vec<u8>)>,
}

#[derive(Debug)]
struct Kept {
    answer: Vec<u8>,
    places: Vec<RecordPlace>,
    since: Duration,
    until: Duration,
}

impl DnsCache {
    /// The kept answer to `query`, as a resolver would give it at `now`.
    pub fn get(&self, query: &[u8], now: Duration) -> Option<Vec<u8>> {
        let kept = self.answers.get(&key(query)?)?;
        if now >= kept.until {
            return None;
        }
        let age = u32::try_from(now.saturating_sub(kept.since).as_secs()).unwrap_or(u32::MAX);
        let mut answer = kept.answer.clone();
        for place in &kept.places {
            let left = place.ttl.saturating_sub(age).to_be_bytes();
            answer
                .get_mut(place.ttl_at..place.ttl_at + 4)?
                .copy_from_slice(&left);
        }
        // The response has the client's id and spelling of the name, because some clients check both.
        let end = question_end(query)?;
        answer.get_mut(..2)?.copy_from_slice(query.get(..2)?);
        answer.get_mut(12..end)?.copy_from_slice(query.get(12..end)?);
        Some(answer)
    }

    /// Keeps `answer`, if it may be kept.
    pub fn put(&mut self, query: &[u8], answer: &[u8], now: Duration) {
        let Some((key, places, seconds)) = keepable(query, answer) else {
            return;
        };
        self.remove(&key);
        while self.answers.len() >= MAX_ANSWERS {
            let Some((_, first)) = self.expiry.pop_first() else {
                break;
            };
            self.answers.remove(&first);
        }
        let until = now + Duration::from_secs(seconds.into());
        self.expiry.insert((until, key.clone()));
        let kept = Kept {
            answer: answer.to_vec(),
            places,
            since: now,
            until,
        };
        self.answers.insert(key, kept);
    }

    fn remove(&mut self, key: &Vec<u8>) {
        if let Some(old) = self.answers.remove(key) {
            self.expiry.remove(&(old.until, key.clone()));
        }
    }
}

/// The query without its id, its first name in lower case.
fn key(query: &[u8]) -> Option<Vec<u8>> {
    let end = question_end(query)?;
    let mut key = query.get(2..)?.to_vec();
    key.get_mut(10..end - 2)?.make_ascii_lowercase();
    Some(key)
}

fn keepable(query: &[u8], answer: &[u8]) -> Option<(Vec<u8>, Vec<RecordPlace>, u32)> {
    if query.len() + answer.len() > MAX_EXCHANGE_BYTES {
        return None;
    }
    let key = key(query)?;
    let (flags, code) = (*answer.get(2)?, answer.get(3)? & CODE);
    if flags & TRUNCATED != 0 || !matches!(code, NO_ERROR | NO_SUCH_NAME) {
        return None;
    }
    // An answer to something else, or one that spells the question in another way.
    let end = question_end(query)?;
    let asked = query.get(12..end + 4)?;
    if !answer.get(12..end + 4)?.eq_ignore_ascii_case(asked) {
        return None;
    }
    let places = records(answer)?;
    let is_denial = code == NO_SUCH_NAME || number(answer, 6)? == 0;
    let seconds = if is_denial {
        places.iter().find_map(|place| place.denial_ttl)?
    } else {
        places.iter().map(|place| place.ttl).min()?
    };
    (seconds > 0).then(|| (key, places, seconds.min(MAX_SECONDS)))
}

#[cfg(test)]
mod tests {
    use super::{DnsCache, MAX_ANSWERS};
    use hickory_proto::op::{Message, Query, ResponseCode};
    use hickory_proto::rr::rdata::{A, SOA};
    use hickory_proto::rr::{Name, RData, Record, RecordType};
    use std::time::Duration;

    fn name(text: &str) -> Name {
        let mut name = Name::from_ascii(text).expect("a name");
        name.set_fqdn(true);
        name
    }

    fn query(id: u16, asked: &str) -> Message {
        let mut query = Message::query();
        query.metadata.id = id;
        query.add_query(Query::query(name(asked), RecordType::A));
        query
    }

    fn answer(query: &Message, ttl: u32) -> Message {
        let mut answer = Message::response(query.metadata.id, query.metadata.op_code);
        answer.add_query(query.queries[0].clone());
        let data = RData::A(A::new(192, 0, 2, 1));
        answer.add_answer(Record::from_rdata(query.queries[0].name().clone(), ttl, data));
        answer
    }

    fn bytes(message: &Message) -> Vec<u8> {
        message.to_vec().expect("a message")
    }

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn an_answer_is_kept_while_it_lives_and_grows_older() {
        let mut cache = DnsCache::default();
        let first = query(7, "example.com");
        cache.put(&bytes(&first), &bytes(&answer(&first, 20)), at(100));
        let second = bytes(&query(9, "Example.COM"));
        let kept = cache.get(&second, at(105)).expect("kept");
        assert_eq!(&kept[12..25], &second[12..25], "the client's own spelling");
        let kept = Message::from_vec(&kept).expect("a message");
        assert_eq!((kept.metadata.id, kept.answers[0].ttl), (9, 15));
        assert_eq!(cache.get(&second, at(120)), None);
        // Whatever its time to live is, it is requested again after half a minute.
        cache.put(&bytes(&first), &bytes(&answer(&first, 3600)), at(200));
        assert!(cache.get(&second, at(229)).is_some());
        assert_eq!(cache.get(&second, at(230)), None);
        assert_eq!(cache.get(&bytes(&query(9, "example.org")), at(201)), None);
    }

    #[test]
    fn a_denial_is_kept_as_long_as_its_zone_says_and_a_failure_never() {
        let mut cache = DnsCache::default();
        let asked = query(7, "absent.example.com");
        let mut denial = answer(&asked, 20);
        denial.answers.clear();
        denial.metadata.response_code = ResponseCode::NXDomain;
        cache.put(&bytes(&asked), &bytes(&denial), at(0));
        assert_eq!(cache.get(&bytes(&asked), at(1)), None, "no zone says how long");
        let soa = SOA::new(name("ns.example.com"), name("admin.example.com"), 1, 2, 3, 4, 10);
        denial.add_authority(Record::from_rdata(name("example.com"), 900, RData::SOA(soa)));
        cache.put(&bytes(&asked), &bytes(&denial), at(0));
        assert!(cache.get(&bytes(&asked), at(9)).is_some());
        assert_eq!(cache.get(&bytes(&asked), at(10)), None);
        let mut failure = answer(&asked, 20);
        failure.metadata.response_code = ResponseCode::ServFail;
        cache.put(&bytes(&asked), &bytes(&failure), at(20));
        assert_eq!(cache.get(&bytes(&asked), at(21)), None);
    }

    #[test]
    fn a_full_cache_lets_go_what_expires_first() {
        let mut cache = DnsCache::default();
        for number in 0..=MAX_ANSWERS {
            let asked = query(1, &format!("n{number}.example.com"));
            let ttl = if number == 5 { 1 } else { 20 };
            cache.put(&bytes(&asked), &bytes(&answer(&asked, ttl)), at(0));
        }
        let kept = |number: usize| {
            let asked = bytes(&query(1, &format!("n{number}.example.com")));
            cache.get(&asked, at(0)).is_some()
        };
        assert!(!kept(5) && kept(0) && kept(MAX_ANSWERS));
        assert_eq!(cache.answers.len(), cache.expiry.len());
    }

    #[test]
    fn broken_messages_are_neither_kept_nor_found() {
        let mut cache = DnsCache::default();
        let asked = query(7, "example.com");
        let (asked, whole) = (bytes(&asked), bytes(&answer(&asked, 20)));
        for length in 0..whole.len() {
            cache.put(&asked, &whole[..length], at(0));
            cache.put(&whole[..length], &whole, at(0));
            let _ = cache.get(&whole[..length], at(0));
        }
        assert_eq!(cache.get(&asked, at(0)), None);
    }
}
