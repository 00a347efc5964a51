//! Encodes a response within the size that its client accepts.

use hickory_proto::ProtoError;
use hickory_proto::op::{Header, Message, emit_message_parts};
use hickory_proto::rr::Record;
use hickory_proto::serialize::binary::{BinEncodable, BinEncoder};

/// The size of an EDNS record without options.
const EDNS_BYTES: u16 = 11;
/// A compression pointer to the name of the question, which follows the header.
const QUESTION_NAME: u16 = 0xc00c;

/// Encodes `reply` in at most `limit` bytes. If it is larger, it keeps as many records as fit and is marked
/// as truncated, as in CoreDNS. Clients without TCP, such as musl before 1.2.4, then still get addresses.
pub(super) fn encode(mut reply: Message, limit: u16) -> Option<Vec<u8>> {
    let (bytes, header) = emit(&reply, limit).ok()?;
    if !header.metadata.truncation {
        return Some(bytes);
    }
    // Count the records that fit beside the EDNS record, which is the last one and must not be left out.
    let edns = reply.edns.take();
    let room = limit - edns.as_ref().map_or(0, |_| EDNS_BYTES);
    let fitting = emit(&reply, room).ok()?.1.counts;
    let has_all_answers = usize::from(fitting.answers) == reply.answers.len();
    reply.answers.truncate(fitting.answers.into());
    reply.authorities.truncate(fitting.authorities.into());
    let additionals = if has_all_answers { fitting.additionals } else { 0 };
    reply.additionals.truncate(additionals.into());
    reply.edns = edns;
    reply.metadata.truncation = true;
    Some(emit(&reply, limit).ok()?.0)
}

/// Encodes the records that fit. If any is left out, the bytes aren't a valid message.
fn emit(message: &Message, limit: u16) -> Result<(Vec<u8>, Header), ProtoError> {
    let question = message.queries.first().map(|question| question.name());
    let answer = |record| Answer {
        record,
        is_of_question: Some(&record.name) == question,
    };
    let answers: Vec<Answer<'_>> = message.answers.iter().map(answer).collect();
    let mut bytes = Vec::with_capacity(512);
    let mut encoder = BinEncoder::new(&mut bytes);
    encoder.set_max_size(limit);
    let header = emit_message_parts(
        &message.metadata,
        &mut message.queries.iter(),
        &mut answers.iter(),
        &mut message.authorities.iter(),
        &mut message.additionals.iter(),
        message.edns.as_ref(),
        None,
        &mut encoder,
    )?;
    Ok((bytes, header))
}

/// A record that refers to the question for its name. The library compresses only the first 120 names of a
/// message, which leaves room for less than a third of the addresses of a large headless Service.
struct Answer<'a> {
    record: &'a Record,
    is_of_question: bool,
}

impl BinEncodable for Answer<'_> {
    fn emit(&self, encoder: &mut BinEncoder<'_>) -> Result<(), ProtoError> {
        let record = self.record;
        if !self.is_of_question {
            return record.emit(encoder);
        }
        encoder.emit_u16(QUESTION_NAME)?;
        record.record_type().emit(encoder)?;
        record.dns_class.emit(encoder)?;
        encoder.emit_u32(record.ttl)?;
        let place = encoder.place::<u16>()?;
        record.data.emit(encoder)?;
        let length = u16::try_from(encoder.len_since_place(&place)).unwrap_or(u16::MAX);
        place.replace(encoder, length)
    }
}
