//! An authenticated request with its body, as the verb handlers receive it, and the responses to it.

mod decode;
mod render;
mod tables;

pub(crate) use decode::decode_body;
pub(crate) use render::{
    PLAIN, api_error_response, document_response, encoder_of, error_response, list_response, object_response,
    value_response,
};
pub(crate) use tables::{cells, table, table_of_one, table_options};

use crate::http::{Accepted, Peer};
use crate::user::UserInfo;
use apiserver_core::field_validation::Blanks;
use apiserver_core::options::{FieldValidation, field_manager};
use apiserver_core::{ApiError, GroupVersionKind, RequestInfo, Resource};
use bytes::Bytes;
use http::request::Parts;
use jiff::Timestamp;
use jsontree::Value;
use std::sync::Arc;
use tokio::time::Instant;

pub(crate) struct Call {
    pub info: RequestInfo,
    pub parts: Parts,
    pub body: Bytes,
    pub user: UserInfo,
    pub peer: Peer,
    pub now: Timestamp,
    /// When the request times out.
    pub deadline: Instant,
    pub accepted: Accepted,
    /// The requested resource, once it is known.
    pub resource: Option<Arc<Resource>>,
    /// Texts for `Warning` headers, in order.
    pub warnings: Vec<String>,
}

impl Call {
    pub(crate) fn query(&self) -> &str {
        self.parts.uri.query().unwrap_or_default()
    }

    pub(crate) fn header(&self, name: &str) -> &str {
        self.parts
            .headers
            .get(name)
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default()
    }

    /// The media type of the body, without parameters, in lower case.
    pub(crate) fn content_type(&self) -> String {
        self.header("content-type")
            .split(';')
            .next()
            .unwrap_or_default()
            .trim()
            .to_ascii_lowercase()
    }

    /// Returns the request's field manager: `given`, or a name derived from the user agent.
    pub(crate) fn manager(&self, given: &str) -> String {
        field_manager(given, self.header("user-agent"))
    }

    /// Returns the time of the request in RFC 3339.
    pub(crate) fn now_text(&self) -> String {
        apiserver_core::deletion::rfc3339(self.now)
    }

    /// Decodes the body and checks it against the schema according to `validation`.
    pub(crate) fn decode_object(
        &mut self,
        expected: &GroupVersionKind,
        validation: FieldValidation,
    ) -> Result<Value, ApiError> {
        Ok(self.decode_with_blanks(expected, validation)?.0)
    }

    /// Like [`Self::decode_object`], but also returns the dropped values that count for field ownership.
    pub(crate) fn decode_with_blanks(
        &mut self,
        expected: &GroupVersionKind,
        validation: FieldValidation,
    ) -> Result<(Value, Blanks), ApiError> {
        let resource = self.resource.clone();
        let schema = match &resource {
            Some(resource) => resource.schema_of(expected),
            None => kubeschema::schema_for(&expected.group, &expected.version, &expected.kind),
        };
        let decoded = decode::decode_as(&self.content_type(), &self.body, expected, schema, validation)?;
        for warning in decoded.warnings {
            self.warn(warning);
        }
        Ok((decoded.value, decoded.blanks))
    }

    /// Moves the request out of `self`, so that a watch can keep it after the handler has returned.
    /// The warnings stay in `self`, because they are needed for the response headers.
    pub(crate) fn take(&mut self) -> Self {
        let mut parts = http::Request::new(()).into_parts().0;
        std::mem::swap(&mut parts, &mut self.parts);
        Self {
            info: std::mem::take(&mut self.info),
            parts,
            body: std::mem::take(&mut self.body),
            user: std::mem::take(&mut self.user),
            peer: self.peer.clone(),
            now: self.now,
            deadline: self.deadline,
            accepted: self.accepted,
            resource: self.resource.clone(),
            warnings: Vec::new(),
        }
    }

    /// Adds a warning, unless it is a duplicate.
    pub(crate) fn warn(&mut self, text: String) {
        if !self.warnings.contains(&text) {
            self.warnings.push(text);
        }
    }
}
