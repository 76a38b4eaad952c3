//! Rewrites encoded answers for a viewer, guided by the descriptors of the messages. It works on the bytes that are
//! sent, so that no service can forget it. Numbers, flags and enums pass unchanged.

use std::{
    collections::BTreeMap,
    pin::Pin,
    sync::LazyLock,
    task::{Context, Poll, ready},
};

use axum::body::{Body, Bytes};
use http_body::Frame;
use prost::{
    Message,
    encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint},
};
use prost_types::{DescriptorProto, FileDescriptorSet, field_descriptor_proto::Type};
use vt_proto::wire::{self, FILE_DESCRIPTOR_SET, record_key::Key};

use super::{
    HIDDEN,
    fields::{SHOWN, STATEMENTS},
    texts,
};

const PACKAGE: &str = ".vitrail.v1.";
/// The prefix of each gRPC message: a compression flag, which is never set here, and the length.
const PREFIX_BYTES: usize = 5;

pub(super) enum Rule {
    Keep,
    Hide,
    Statement,
    Message(String),
}

#[derive(Default)]
pub(super) struct Schema {
    /// The rule for each field, by message name and field number.
    pub messages: BTreeMap<String, BTreeMap<u32, Rule>>,
    /// The response type of each method.
    pub answers: BTreeMap<String, String>,
}

pub(super) static SCHEMA: LazyLock<Schema> = LazyLock::new(|| {
    let mut schema = Schema::default();
    // If the protobuf descriptors cannot be decoded, the schema is empty and every answer to a viewer fails.
    for file in FileDescriptorSet::decode(FILE_DESCRIPTOR_SET)
        .unwrap_or_default()
        .file
    {
        for message in &file.message_type {
            schema.add(message.name(), message);
        }
        for service in &file.service {
            for method in &service.method {
                let name = format!("{}.{}/{}", file.package(), service.name(), method.name());
                schema.answers.insert(name, short(method.output_type()));
            }
        }
    }
    schema
});

fn short(name: &str) -> String {
    name.trim_start_matches(PACKAGE).to_owned()
}

impl Schema {
    fn add(&mut self, name: &str, message: &DescriptorProto) {
        let mut rules = BTreeMap::new();
        for field in &message.field {
            let is_in = |list: &[(&str, &str)]| {
                let mut listed = list
                    .iter()
                    .filter(|it| it.0 == name)
                    .flat_map(|it| it.1.split(' '));
                listed.any(|it| it == field.name())
            };
            let rule = match field.r#type() {
                Type::Message => Rule::Message(short(field.type_name())),
                Type::Bytes if (name, field.name()) == ("RecordsUpdate", "changes") => {
                    Rule::Message("Record".to_owned())
                }
                Type::String if is_in(STATEMENTS) => Rule::Statement,
                Type::String | Type::Bytes if !is_in(SHOWN) => Rule::Hide,
                _ => Rule::Keep,
            };
            rules.insert(field.number().unsigned_abs(), rule);
        }
        self.messages.insert(name.to_owned(), rules);
        for nested in &message.nested_type {
            self.add(&format!("{name}.{}", nested.name()), nested);
        }
    }
}

/// Whether the message is a user's record. Those are left out, because their key is the user's name.
fn is_left_out(name: &str, bytes: &[u8]) -> bool {
    let key = || wire::Record::decode(bytes).ok()?.key?.key;
    name == "Record" && matches!(key(), Some(Key::User(_)) | None)
}

/// Redacts an encoded message of the type `name`. None if it cannot be decoded.
fn rewrite(name: &str, mut bytes: &[u8]) -> Option<Vec<u8>> {
    if name == "AuditEvent" {
        let event = wire::AuditEvent::decode(bytes).ok()?.into();
        return Some(wire::AuditEvent::from(texts::event(&event)).encode_to_vec());
    }
    let (rules, mut out) = (SCHEMA.messages.get(name)?, Vec::with_capacity(bytes.len()));
    while !bytes.is_empty() {
        let start = bytes;
        let (number, wire_type) = decode_key(&mut bytes).ok()?;
        let length = match wire_type {
            WireType::Varint => decode_varint(&mut bytes).map(|_| 0).ok()?,
            WireType::ThirtyTwoBit => 4,
            WireType::SixtyFourBit => 8,
            WireType::LengthDelimited => usize::try_from(decode_varint(&mut bytes).ok()?).ok()?,
            WireType::StartGroup | WireType::EndGroup => return None,
        };
        let (content, rest) = bytes.split_at_checked(length)?;
        bytes = rest;
        let shown = match rules.get(&number)? {
            Rule::Hide if !content.is_empty() => HIDDEN.into(),
            Rule::Keep | Rule::Hide => {
                out.extend_from_slice(&start[..start.len() - rest.len()]);
                continue;
            }
            Rule::Statement => texts::statement(str::from_utf8(content).ok()?).into_bytes(),
            Rule::Message(inner) if is_left_out(inner, content) => continue,
            Rule::Message(inner) => rewrite(inner, content)?,
        };
        encode_key(number, wire_type, &mut out);
        encode_varint(shown.len() as u64, &mut out);
        out.extend(shown);
    }
    Some(out)
}

/// Redacts a protobuf message of the type `name` for a viewer.
pub fn message<T: Message + Default>(name: &str, message: &T) -> T {
    let bytes = rewrite(name, &message.encode_to_vec());
    bytes
        .and_then(|it| T::decode(&it[..]).ok())
        .unwrap_or_default()
}

/// Redacts the response body of a gRPC method for a viewer, including streamed responses.
pub fn body(method: &str, inner: Body) -> Body {
    Body::new(Rewritten {
        name: SCHEMA.answers.get(method).map_or("", String::as_str),
        inner,
        pending: Vec::new(),
    })
}

struct Rewritten {
    name: &'static str,
    inner: Body,
    /// The bytes of a message that is not complete yet.
    pending: Vec<u8>,
}

impl Rewritten {
    /// Takes the complete messages out of `pending`.
    fn take(&mut self) -> Option<Bytes> {
        let (mut out, mut rest) = (Vec::new(), &self.pending[..]);
        while let Some(([_, length @ ..], behind)) = rest.split_first_chunk::<PREFIX_BYTES>()
            && let Some((message, behind)) =
                behind.split_at_checked(u32::from_be_bytes(*length) as usize)
        {
            let message = rewrite(self.name, message)?;
            out.push(0);
            out.extend(u32::try_from(message.len()).ok()?.to_be_bytes());
            out.extend(message);
            rest = behind;
        }
        self.pending = rest.to_vec();
        Some(out.into())
    }
}

impl http_body::Body for Rewritten {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = match ready!(Pin::new(&mut self.inner).poll_frame(context)) {
            Some(Ok(frame)) => frame,
            end => return Poll::Ready(end),
        };
        Poll::Ready(Some(match frame.into_data() {
            Ok(data) => {
                self.pending.extend_from_slice(&data);
                let failed = || axum::Error::new("the answer cannot be rewritten for a viewer");
                self.take().map(Frame::data).ok_or_else(failed)
            }
            Err(trailers) => Ok(trailers),
        }))
    }

    /// Delegates to the inner body: a gRPC error has its status in the headers, which must then end the stream.
    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }
}
