//! The HTTP layer: connections, bodies, content negotiation and compression.

mod body;
mod client_certificate;
mod gzip;
mod health_check;
mod listener;
mod negotiation;
mod response;
mod socket;
mod transport_security;
mod websocket;

pub(crate) use apiserver_core::openapi::MEDIA_TYPES;
pub(crate) use body::read_body;
pub use client_certificate::ClientCertificate;
pub(crate) use gzip::{Compressible, compress};
pub(crate) use health_check::is_health_check;
pub(crate) use listener::{Handler, Peer, serve};
pub(crate) use negotiation::{Accepted, Encoding, Offer, Protobuf, View, negotiate, negotiate_any};
pub(crate) use response::{
    Body, Response, buffered_size, bytes_response, empty, encode, full, redirect, stream_body, text_response,
};
pub(crate) use support::shortcut::Body as RequestBody;
pub use transport_security::{TransportSecurity, UnknownDirective};
pub(crate) use websocket::{accept_websocket, send_only, websocket_upgrade};
