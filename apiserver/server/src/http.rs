//! The HTTP edge: connections, bodies, content negotiation, compression.

mod body;
mod listener;
mod negotiation;
mod response;
mod websocket;

pub(crate) use body::read_body;
pub(crate) use listener::{Handler, Peer, serve};
pub(crate) use negotiation::{Accepted, Encoding, View, negotiate, negotiate_any};
pub(crate) use response::{
    Body, Response, bytes_response, compress, empty, encode, full, stream_body, text_response,
};
pub(crate) use websocket::websocket_upgrade;
