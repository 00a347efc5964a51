//! Reads parts of a DNS message without decoding all of it: the name in the question, and the offsets of the
//! TTLs. Source: RFC 1035, section 4.

const HEADER: usize = 12;
/// Marks a compression pointer: the name continues elsewhere in the message.
const POINTER: u8 = 0xc0;
const SOA: u16 = 6;
const OPT: u16 = 41;

/// The TTL of a record, and its offset in the message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RecordTtl {
    /// The offset of the 32-bit TTL field.
    pub(super) ttl_at: usize,
    pub(super) ttl: u32,
    /// For an SOA record, how long a negative response may be cached.
    pub(super) negative_ttl: Option<u32>,
}

/// Returns the labels of the first question's name, in lower case and from left to right.
pub fn question_name(query: &[u8]) -> Option<Vec<String>> {
    let mut labels = Vec::new();
    let mut at = HEADER;
    loop {
        let length = usize::from(*query.get(at)?);
        if length == 0 {
            return Some(labels);
        }
        if length >= usize::from(POINTER) {
            return None;
        }
        let label = query.get(at + 1..at + 1 + length)?;
        labels.push(String::from_utf8_lossy(label).to_ascii_lowercase());
        at += 1 + length;
    }
}

/// Whether `response` has the ID and the question of `query`. A server may leave the question out of an error.
pub fn answers_question(query: &[u8], response: &[u8]) -> bool {
    let is_same = || {
        let question = HEADER..question_end(query)? + 4;
        Some(
            response
                .get(question.clone())?
                .eq_ignore_ascii_case(query.get(question)?),
        )
    };
    response.len() >= HEADER
        && number(response, 0) == number(query, 0)
        && (number(response, 4) == Some(0) || is_same() == Some(true))
}

/// Whether a response says SERVFAIL or REFUSED.
pub fn is_server_error(response: &[u8]) -> bool {
    response.get(3).is_some_and(|flags| matches!(flags & 0x0f, 2 | 5))
}

/// The position after the first question's name.
pub(super) fn question_end(message: &[u8]) -> Option<usize> {
    skip_name(message, HEADER)
}

pub(super) fn number(message: &[u8], at: usize) -> Option<u16> {
    let bytes = message.get(at..at + 2)?;
    Some(u16::from_be_bytes(bytes.try_into().ok()?))
}

/// Returns the TTLs of all records except EDNS ones, which have none. `None` if the message is malformed.
pub(super) fn records(message: &[u8]) -> Option<Vec<RecordTtl>> {
    let questions = number(message, 4)?;
    let count =
        u32::from(number(message, 6)?) + u32::from(number(message, 8)?) + u32::from(number(message, 10)?);
    let mut at = HEADER;
    for _ in 0..questions {
        at = skip_name(message, at)? + 4;
    }
    let mut ttls = Vec::new();
    for _ in 0..count {
        let fixed = skip_name(message, at)?;
        let kind = number(message, fixed)?;
        let ttl = long(message, fixed + 4)?;
        let length = usize::from(number(message, fixed + 8)?);
        at = fixed + 10 + length;
        if message.len() < at {
            return None;
        }
        if kind != OPT {
            ttls.push(RecordTtl {
                ttl_at: fixed + 4,
                ttl,
                // MINIMUM is the last field of an SOA record. Source: RFC 2308, section 5.
                negative_ttl: (kind == SOA && length >= 20)
                    .then(|| long(message, at - 4))
                    .flatten()
                    .map(|minimum| minimum.min(ttl)),
            });
        }
    }
    Some(ttls)
}

fn long(message: &[u8], at: usize) -> Option<u32> {
    let bytes = message.get(at..at + 4)?;
    Some(u32::from_be_bytes(bytes.try_into().ok()?))
}

/// The position after the name that starts at `at`.
fn skip_name(message: &[u8], mut at: usize) -> Option<usize> {
    loop {
        let length = *message.get(at)?;
        match length {
            0 => return Some(at + 1),
            POINTER.. => return Some(at + 2),
            _ => at += 1 + usize::from(length),
        }
    }
}
