//! Parses JSON and records the line of each value. It is independent of the vschema format.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

/// A JSON text, and the offsets at which its lines begin.
pub(super) struct Document<'a> {
    text: &'a str,
    lines: Vec<usize>,
}

impl<'a> Document<'a> {
    pub fn new(text: &'a str) -> Self {
        let ends = text.match_indices('\n').map(|(at, _)| at + 1);
        let lines = std::iter::once(0).chain(ends).collect();
        Document { text, lines }
    }

    pub fn parse(&'a self) -> Result<Node<'a>, serde_json::Error> {
        let raw = serde_json::from_str(self.text)?;
        Ok(Node {
            document: self,
            raw,
        })
    }
}

/// A value in a document.
#[derive(Clone, Copy)]
pub(super) struct Node<'a> {
    document: &'a Document<'a>,
    raw: &'a RawValue,
}

impl<'a> Node<'a> {
    /// The one-based number of the line on which this value begins.
    pub fn line(&self) -> usize {
        // `raw` is a slice of the document's text.
        let offset = self.raw.get().as_ptr().addr() - self.document.text.as_ptr().addr();
        let lines = &self.document.lines;
        lines.partition_point(|start| *start <= offset)
    }

    /// Deserialises the value. Returns `None` if it has another type.
    pub fn get<T: Deserialize<'a>>(&self) -> Option<T> {
        serde_json::from_str(self.raw.get()).ok()
    }

    pub fn is_null(&self) -> bool {
        self.raw.get() == "null"
    }

    /// The object's members in order, including duplicates. Returns `None` if this is not an object.
    pub fn members(&self) -> Option<Vec<(String, Node<'a>)>> {
        let Members(members) = self.get()?;
        let with_node = |(name, raw)| (name, self.with(raw));
        Some(members.into_iter().map(with_node).collect())
    }

    /// The array's elements. Returns `None` if this is not an array.
    pub fn elements(&self) -> Option<Vec<Node<'a>>> {
        let elements: Vec<&RawValue> = self.get()?;
        Some(elements.into_iter().map(|raw| self.with(raw)).collect())
    }

    fn with(&self, raw: &'a RawValue) -> Node<'a> {
        Node { raw, ..*self }
    }
}

struct Members<'a>(Vec<(String, &'a RawValue)>);

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct InOrder;

        impl<'de> Visitor<'de> for InOrder {
            type Value = Members<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut members = Vec::new();
                while let Some(member) = map.next_entry()? {
                    members.push(member);
                }
                Ok(Members(members))
            }
        }

        deserializer.deserialize_map(InOrder)
    }
}
