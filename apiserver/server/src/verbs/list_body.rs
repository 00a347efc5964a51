//! The response to a list. Items are encoded one by one, as fast as the client reads.

use super::chunk::Chunks;
use super::list::Listed;
use super::protobuf_list::{Part, ProtobufList};
use super::selection::form;
use crate::cache::{Entry, Form};
use crate::call::{Call, cells, encoder_of, table, table_options};
use crate::clients::Client;
use crate::http::{Compressible, Encoding, Response, View, bytes_response, encode, full, stream_body};
use crate::in_flight::{Charge, Transfer};
use crate::objects::{all_to_served_version, convert};
use crate::state::State;
use apiserver_core::table::{IncludeObject, TableOptions, partial_list, partial_object};
use apiserver_core::{ApiError, GroupVersionKind, Resource, tree};
use bytes::Bytes;
use futures::StreamExt as _;
use http::StatusCode;
use jsontree::{Value, json};
use kubeschema::protobuf::Encoder;
use kubeview::View as _;
use kubeview::meta_v1::TypeMeta;
use std::sync::Arc;

/// Lists of at least this size are streamed. Smaller ones are sent in one piece with a `Content-Length`.
const STREAM_FROM_BYTES: usize = 128 << 10;
/// The memory overhead of a streamed list: one chunk and the compressor's state.
const STREAM_BYTES: usize = 512 << 10;

pub(super) async fn respond(
    state: &State,
    call: &Call,
    resource: &Arc<Resource>,
    listed: Listed,
) -> Result<Response, ApiError> {
    let transfer = Transfer::from_extensions(&call.parts.extensions)?;
    let shape = Shape::from_call(call)?;
    let head = shape.empty_list(resource, listed.metadata());
    let form = form(call, resource);
    let mut items: Vec<Item> = listed.entries.into_iter().map(Item::Stored).collect();
    let (size, mut copies) = sizes(&items);
    let reserve = |bytes| {
        (size >= STREAM_FROM_BYTES)
            .then(|| transfer.reserve(bytes))
            .transpose()
    };
    if resource.has_conversion_webhook() {
        // All items are converted before the status line is sent, because the conversion webhook may fail.
        // The reserved memory covers the copies of the items in the webhook's request and response.
        let _copies = reserve(size * 4)?;
        let values = items.iter().map(|item| item.value(form)).collect();
        let converted = all_to_served_version(state, values, resource).await?;
        items = converted
            .into_iter()
            .map(|item| Item::Converted(item.to_string().into()))
            .collect();
        copies = sizes(&items).1;
    }
    let mut format = Format {
        resource: Arc::clone(resource),
        shape,
        form,
        encoding: call.accepted.encoding,
        type_fields: format!(
            r#"{{"kind":"{}","apiVersion":"{}","#,
            resource.kind,
            resource.api_version()
        ),
    };
    let charge = reserve(STREAM_BYTES + size_of_val(&*items) + copies)?;
    let client = Client::from_extensions(&call.parts.extensions);
    let mut message = None;
    if format.encoding == Encoding::Protobuf {
        // The messages of converted items are held until they are sent.
        let held = match format.final_form() {
            Some(_) if !resource.has_conversion_webhook() => None,
            _ => reserve(size)?,
        };
        let chunks = format.protobuf(state, &head, &items, client.as_deref()).await;
        message = chunks.map(|chunks| (chunks, held));
    }
    let body: Box<dyn Iterator<Item = Bytes> + Send> = match message {
        Some((chunks, held)) => Box::new(Charged(chunks, [charge, held])),
        None => {
            // JSON replaces a message that can't be built.
            if format.encoding == Encoding::Protobuf {
                format.encoding = Encoding::Json;
            }
            Box::new(Charged(
                ListBody::new(format.clone(), head, items),
                [charge, None],
            ))
        }
    };
    let mut response = bytes_response(StatusCode::OK, format.encoding.media_type(), Bytes::new());
    if size < STREAM_FROM_BYTES {
        *response.body_mut() = full(body.collect::<Vec<_>>().concat());
    } else {
        // Other tasks get a turn before each chunk, however fast the client reads.
        let chunks = futures::stream::unfold((body, client), |(mut body, client)| async {
            give_way(client.as_deref()).await;
            Some((Ok(body.next()?), (body, client)))
        });
        *response.body_mut() = stream_body(chunks.fuse());
        response.extensions_mut().insert(Compressible);
    }
    Ok(response)
}

async fn give_way(client: Option<&Client>) {
    match client {
        Some(client) => client.give_way().await,
        None => tokio::task::yield_now().await,
    }
}

enum Item {
    Stored(Arc<Entry>),
    /// The JSON that a conversion webhook has returned.
    Converted(Box<str>),
}

impl Item {
    fn value(&self, form: Form) -> Value {
        let value = match self {
            Self::Stored(entry) => jsontree::parse(&entry.json_as(form, entry.revision)),
            Self::Converted(json) => jsontree::parse(json.as_bytes()),
        };
        value.expect("the item was checked when it was read from the store")
    }
}

/// Returns the size of all items, and of those that aren't shared with the cache.
fn sizes(items: &[Item]) -> (usize, usize) {
    items.iter().fold((0, 0), |(all, copies), item| match item {
        Item::Stored(entry) if Arc::strong_count(entry) > 1 => (all + entry.size(), copies),
        Item::Stored(entry) => (all + entry.size(), copies + entry.size()),
        Item::Converted(json) => (all + json.len(), copies + json.len()),
    })
}

#[derive(Clone, Copy)]
enum Shape {
    Objects,
    Metadata(&'static str),
    Table(TableOptions),
}

impl Shape {
    fn from_call(call: &Call) -> Result<Self, ApiError> {
        Ok(match call.accepted.view {
            View::Object | View::Discovery(_) => Self::Objects,
            View::PartialMetadata(version) => Self::Metadata(version),
            View::Table(version) => Self::Table(table_options(call, version)?),
        })
    }

    fn field(self) -> &'static str {
        match self {
            Self::Objects | Self::Metadata(_) => "items",
            Self::Table(_) => "rows",
        }
    }

    fn empty_list(self, resource: &Resource, metadata: Value) -> Value {
        match self {
            Self::Objects => {
                json!({"kind": resource.list_kind, "apiVersion": resource.api_version(), "metadata": metadata})
            }
            Self::Metadata(version) => partial_list([], metadata, version),
            Self::Table(options) => table(resource, &[], metadata, options),
        }
    }
}

#[derive(Clone)]
struct Format {
    resource: Arc<Resource>,
    shape: Shape,
    form: Form,
    encoding: Encoding,
    /// The beginning of a stored object: `{"kind":"Pod","apiVersion":"v1",`.
    type_fields: String,
}

impl Format {
    fn needs_conversion(&self) -> bool {
        self.resource.needs_conversion() && !self.resource.has_conversion_webhook()
    }

    /// The form in which the cache's bytes are the list's items, apart from their type.
    /// A conversion may change the metadata, so it needs the whole object.
    fn final_form(&self) -> Option<Form> {
        let metadata_version = match self.shape {
            Shape::Objects => None,
            Shape::Metadata(version) => Some(version),
            Shape::Table(_) => return None,
        };
        (!self.needs_conversion()).then_some(Form {
            metadata_version,
            ..self.form
        })
    }

    fn value(&self, item: &Item) -> Value {
        let mut object = item.value(self.final_form().unwrap_or(self.form));
        if self.needs_conversion() {
            object = convert(object, &self.resource);
        }
        match self.shape {
            Shape::Objects if self.resource.custom => object,
            // As upstream, the items of a built-in list have the type that the list states.
            Shape::Objects => {
                tree::remove(&mut object, &["kind"]);
                tree::remove(&mut object, &["apiVersion"]);
                object
            }
            Shape::Metadata(version) => partial_object(&object, version),
            Shape::Table(options) => {
                let options = TableOptions {
                    headers: false,
                    ..options
                };
                table(&self.resource, &[object], Value::Null, options)["rows"][0].take()
            }
        }
    }

    /// Returns the text before the first item.
    fn opening(&self, mut head: Value, is_empty: bool) -> String {
        let field = self.shape.field();
        tree::remove(&mut head, &[field]);
        if self.encoding == Encoding::Yaml {
            return format!("{}{field}:{}\n", yaml(&head), if is_empty { " []" } else { "" });
        }
        let mut text = "{".to_owned();
        for key in ["kind", "apiVersion", "metadata", "columnDefinitions"] {
            match (head.get(key), self.encoding) {
                (Some(value), Encoding::PrettyJson) => {
                    text += &format!("\n\"{key}\": {value:#},").replace('\n', "\n  ")
                }
                (Some(value), _) => text += &format!("\"{key}\":{value},"),
                (None, _) => {}
            }
        }
        match self.encoding {
            Encoding::PrettyJson => format!("{text}\n  \"{field}\": ["),
            _ => format!("{text}\"{field}\":["),
        }
    }

    /// Encodes an item. Cached JSON is sent without a copy.
    fn push_item(&self, item: &Item, chunks: &mut Chunks) {
        match (self.encoding, item, self.final_form()) {
            (Encoding::Yaml, ..) => chunks.push(yaml(&Value::Array(vec![self.value(item)]))),
            (Encoding::PrettyJson, ..) => {
                chunks.push(format!("\n{:#}", self.value(item)).replace('\n', "\n    "))
            }
            (_, Item::Stored(entry), None)
                if let Shape::Table(options) = self.shape
                    && !self.needs_conversion()
                    && !self.form.is_reduced =>
            {
                self.push_row(entry, options, chunks);
            }
            (_, Item::Stored(entry), Some(form))
                if self.resource.custom || form.metadata_version.is_some() =>
            {
                entry.write(form, entry.revision, |piece| chunks.push(piece));
            }
            (_, Item::Stored(entry), Some(form)) => {
                let mut pieces = Vec::with_capacity(8);
                entry.write(form, entry.revision, |piece| pieces.push(piece));
                match pieces.first_mut() {
                    Some(first) if first.starts_with(self.type_fields.as_bytes()) => {
                        *first = first.slice(self.type_fields.len()..);
                        chunks.push("{");
                        pieces.into_iter().for_each(|piece| chunks.push(piece));
                    }
                    _ => chunks.push(self.value(item).to_string()),
                }
            }
            (_, Item::Converted(json), Some(form)) if form.metadata_version.is_none() => {
                chunks.push(json.to_string())
            }
            _ => chunks.push(self.value(item).to_string()),
        }
    }

    /// Returns the text after the last item.
    fn closing(&self, is_empty: bool) -> &'static str {
        match self.encoding {
            Encoding::Yaml => "",
            Encoding::PrettyJson if is_empty => "]\n}\n",
            Encoding::PrettyJson => "\n  ]\n}\n",
            Encoding::Json | Encoding::Protobuf => "]}\n",
        }
    }

    /// Returns the chunks of the list as protobuf, or `None` if it has no such form.
    async fn protobuf(
        &self,
        state: &State,
        head: &Value,
        items: &[Item],
        client: Option<&Client>,
    ) -> Option<impl Iterator<Item = Bytes> + use<>> {
        let kind = TypeMeta::new(head);
        let list_encoder = Encoder::new(&GroupVersionKind::from_api_version(
            kind.api_version(),
            kind.kind(),
        ))
        .ok()?;
        let view = match self.shape {
            Shape::Objects => View::Object,
            Shape::Metadata(version) => View::PartialMetadata(version),
            Shape::Table(_) => return None,
        };
        let form = self.final_form();
        let messages = Arc::clone(&state.messages);
        let mut list = ProtobufList::new(
            messages,
            encoder_of(&self.resource, view)?,
            form.unwrap_or_default(),
        );
        let mut bytes_in_turn = 0;
        for item in items {
            let part = match (item, form) {
                (Item::Stored(entry), Some(_)) => Part::Stored(Arc::clone(entry)),
                _ => Part::Message(
                    list.encoder
                        .message(&encode(&self.value(item), Encoding::Json))
                        .ok()?
                        .into(),
                ),
            };
            bytes_in_turn += list.push(part).ok()?;
            if bytes_in_turn >= STREAM_FROM_BYTES {
                bytes_in_turn = 0;
                give_way(client).await;
            }
        }
        let head = list_encoder.message(&encode(head, Encoding::Json)).ok()?;
        Some(list.into_chunks(&list_encoder, head))
    }

    /// Writes an entry's row of a Table. Only the fields that the cells need are parsed.
    fn push_row(&self, entry: &Entry, options: TableOptions, chunks: &mut Chunks) {
        let mut text = r#"{"cells":"#.to_owned();
        Value::Array(cells(&self.resource, &entry.value(), options)).write(&mut text);
        let metadata_version = match options.include {
            IncludeObject::None => return chunks.push(text + "}"),
            IncludeObject::Metadata => Some(options.version),
            IncludeObject::Object => None,
        };
        chunks.push(text + r#","object":"#);
        let form = Form {
            metadata_version,
            ..self.form
        };
        entry.write(form, entry.revision, |piece| chunks.push(piece));
        chunks.push("}");
    }
}

/// A body with the memory that is reserved for it.
struct Charged<I>(
    I,
    #[expect(dead_code, reason = "released with the body")] [Option<Charge>; 2],
);

impl<I: Iterator> Iterator for Charged<I> {
    type Item = I::Item;

    fn next(&mut self) -> Option<I::Item> {
        self.0.next()
    }
}

/// Encodes a value as YAML without the end-of-document marker.
fn yaml(value: &Value) -> String {
    let mut text = String::from_utf8_lossy(&encode(value, Encoding::Yaml)).into_owned();
    if text.ends_with("\n...\n") {
        text.truncate(text.len() - "...\n".len());
    }
    text
}

struct ListBody {
    format: Format,
    items: std::iter::Enumerate<std::vec::IntoIter<Item>>,
    chunks: Chunks,
    /// The text after the last item. It is empty once it has been moved to `chunks`.
    closing: &'static str,
}

impl ListBody {
    fn new(format: Format, head: Value, items: Vec<Item>) -> Self {
        let mut chunks = Chunks::default();
        chunks.push(format.opening(head, items.is_empty()));
        Self {
            closing: format.closing(items.is_empty()),
            items: items.into_iter().enumerate(),
            format,
            chunks,
        }
    }
}

impl Iterator for ListBody {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        while !self.chunks.is_full() {
            let Some((index, item)) = self.items.next() else {
                self.chunks.push(std::mem::take(&mut self.closing));
                break;
            };
            if index > 0 && self.format.encoding != Encoding::Yaml {
                self.chunks.push(",");
            }
            self.format.push_item(&item, &mut self.chunks);
        }
        self.chunks.pop()
    }
}
