//! Parses a query and builds its response.

use super::encoding::encode;
use super::lookup::Lookup;
use super::records::{add_records, alias, authority, full_name, record};
use super::zone::DnsZone;
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{DNSClass, RecordType};
use kuberules::dns_settings::MAX_ALIASES;

/// The largest UDP response that we send or accept: a size that is never fragmented.
pub const MAX_UDP_MESSAGE: u16 = 1232;
/// The largest UDP response for a client without EDNS.
const PLAIN_UDP_MESSAGE: u16 = 512;

/// How to handle a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DnsOutcome {
    Reply(Vec<u8>),
    /// The name is outside the cluster: forward the query upstream and return the response unchanged.
    Forward,
    /// The name is a CNAME for an external name: send `query` upstream, then call [`finish_chase`].
    Chase {
        query: Vec<u8>,
        reply: Vec<u8>,
    },
    /// The message isn't a query. It gets no response, so that two servers can't answer each other in a loop.
    Ignore,
}

/// Answers `query` from the zone. With `over_udp`, the response is limited to the size that the
/// client accepts.
pub fn respond(zone: &DnsZone, query: &[u8], over_udp: bool) -> DnsOutcome {
    let Ok(request) = Message::from_vec(query) else {
        return malformed(query);
    };
    if request.metadata.message_type != MessageType::Query {
        return DnsOutcome::Ignore;
    }
    let mut reply = reply_to(&request);
    let question = match question(&request) {
        Ok(question) => question,
        Err(code) => {
            reply.metadata.response_code = code;
            return finish(reply, &request, over_udp);
        }
    };
    let text = question.name().to_ascii().to_ascii_lowercase();
    let labels = labels(&text);
    let kind = question.query_type();
    let found = match kind {
        RecordType::PTR => zone.find_pointer(&labels),
        // The other records of a custom name, such as those for mail or ACME, stay with its real
        // name servers.
        RecordType::A | RecordType::AAAA => zone.find_host(&labels),
        _ => zone.find(&labels),
    };
    match (found, kind) {
        (Lookup::OutOfZone, _) => return DnsOutcome::Forward,
        (_, RecordType::AXFR | RecordType::IXFR) => {
            reply.metadata.response_code = ResponseCode::Refused;
            return finish(reply, &request, over_udp);
        }
        (Lookup::NxDomain, _) => reply.metadata.response_code = ResponseCode::NXDomain,
        (Lookup::Alias(target), RecordType::A | RecordType::AAAA) => {
            if let Some(outside) = follow(zone, &mut reply, question, target) {
                return chase(reply, outside);
            }
        }
        (found, _) => add_records(&mut reply, zone, question, &found),
    }
    reply.metadata.authoritative = true;
    if reply.answers.is_empty() && zone.contains(&labels) {
        reply.add_authorities(authority(zone));
    }
    finish(reply, &request, over_udp)
}

/// Returns the request's question, or the code with which the request is rejected.
fn question(request: &Message) -> Result<&Query, ResponseCode> {
    if request.metadata.op_code != OpCode::Query {
        return Err(ResponseCode::NotImp);
    }
    let [question] = request.queries.as_slice() else {
        return Err(ResponseCode::FormErr);
    };
    if question.query_class() != DNSClass::IN {
        return Err(ResponseCode::Refused);
    }
    match &request.edns {
        Some(edns) if edns.version() != 0 => Err(ResponseCode::BADVERS),
        _ => Ok(question),
    }
}

fn labels(name: &str) -> Vec<&str> {
    name.split('.').filter(|label| !label.is_empty()).collect()
}

/// Adds the chain of CNAME records that begins with `target`, and the addresses at its end. If
/// the chain leaves the cluster, returns the question for the upstream resolvers. A chain that
/// ends without addresses adds nothing.
fn follow(zone: &DnsZone, reply: &mut Message, question: &Query, target: &str) -> Option<Query> {
    let mut question = question.clone();
    let mut target = target.to_ascii_lowercase();
    for length in 1..=MAX_ALIASES {
        let Some(name) = full_name(&target) else { break };
        reply.add_answer(record(question.name(), alias(name.clone())));
        question.set_name(name);
        target = match zone.find_host(&labels(&target)) {
            Lookup::OutOfZone => return Some(question),
            Lookup::Alias(next) => next.to_ascii_lowercase(),
            found => {
                add_records(reply, zone, &question, &found);
                if reply.answers.len() > length {
                    return None;
                }
                break;
            }
        };
    }
    reply.answers.clear();
    None
}

fn chase(mut reply: Message, question: Query) -> DnsOutcome {
    reply.metadata.authoritative = true;
    let mut query = Message::new(reply.metadata.id, MessageType::Query, OpCode::Query);
    query.metadata.recursion_desired = true;
    query.edns.clone_from(&reply.edns);
    query.add_query(question);
    match (query.to_vec(), reply.to_vec()) {
        (Ok(query), Ok(reply)) => DnsOutcome::Chase { query, reply },
        _ => DnsOutcome::Ignore,
    }
}

/// Builds the response to `query` from `reply` and the upstream resolver's `answer` for the CNAME's target.
/// Returns `None` if the resolver has failed.
pub fn finish_chase(query: &[u8], reply: &[u8], answer: &[u8], over_udp: bool) -> Option<Vec<u8>> {
    let [request, reply, answer] = [query, reply, answer].map(|bytes| Message::from_vec(bytes).ok());
    let mut reply = reply?;
    let answer = answer?;
    // The Service exists even if its target doesn't.
    // After NXDOMAIN, clients would try their next search domain.
    if !matches!(
        answer.metadata.response_code,
        ResponseCode::NoError | ResponseCode::NXDomain
    ) {
        return None;
    }
    reply.metadata.truncation = answer.metadata.truncation;
    reply.add_answers(answer.answers);
    encode(reply, size_limit(&request?, over_udp))
}

/// Builds a SERVFAIL response to `query`.
pub fn server_failure(query: &[u8]) -> Option<Vec<u8>> {
    error_response(query, ResponseCode::ServFail)
}

/// Builds a REFUSED response to `query`.
pub fn refusal(query: &[u8]) -> Option<Vec<u8>> {
    error_response(query, ResponseCode::Refused)
}

fn error_response(query: &[u8], code: ResponseCode) -> Option<Vec<u8>> {
    let request = Message::from_vec(query).ok()?;
    let mut reply = reply_to(&request);
    reply.metadata.response_code = code;
    reply.to_vec().ok()
}

fn malformed(query: &[u8]) -> DnsOutcome {
    // A message too short to contain an ID can't be answered.
    let [high, low, flags, ..] = query else {
        return DnsOutcome::Ignore;
    };
    if flags & 0x80 != 0 {
        return DnsOutcome::Ignore;
    }
    let id = u16::from_be_bytes([*high, *low]);
    match Message::error_msg(id, OpCode::Query, ResponseCode::FormErr).to_vec() {
        Ok(bytes) => DnsOutcome::Reply(bytes),
        Err(_) => DnsOutcome::Ignore,
    }
}

fn reply_to(request: &Message) -> Message {
    let mut reply = Message::response(request.metadata.id, request.metadata.op_code);
    reply.metadata.recursion_desired = request.metadata.recursion_desired;
    reply.metadata.checking_disabled = request.metadata.checking_disabled;
    reply.metadata.recursion_available = true;
    for question in &request.queries {
        reply.add_query(question.clone());
    }
    if let Some(requested) = &request.edns {
        let mut edns = Edns::new();
        edns.set_max_payload(MAX_UDP_MESSAGE);
        edns.set_dnssec_ok(requested.flags().dnssec_ok);
        reply.set_edns(edns);
    }
    reply
}

fn finish(reply: Message, request: &Message, over_udp: bool) -> DnsOutcome {
    encode(reply, size_limit(request, over_udp)).map_or(DnsOutcome::Ignore, DnsOutcome::Reply)
}

fn size_limit(request: &Message, over_udp: bool) -> u16 {
    match &request.edns {
        _ if !over_udp => u16::MAX,
        Some(edns) => edns.max_payload().clamp(PLAIN_UDP_MESSAGE, MAX_UDP_MESSAGE),
        None => PLAIN_UDP_MESSAGE,
    }
}

#[cfg(test)]
mod tests;
