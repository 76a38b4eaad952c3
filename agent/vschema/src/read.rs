//! Converts JSON to a vschema document. All structural errors are reported together, each with its line. The meaning of
//! the document is validated in `compile`.

mod keyspace;
mod whole;

use std::collections::BTreeSet;

use super::document::{Keyspace, Vschema};
use super::finding::{Finding, Item, JsonPath, Lines, Severity};
use super::json::{Document, Node};

/// A parsed document, with the line numbers of its parts.
#[derive(Debug, Clone, PartialEq)]
pub struct Parsed<T> {
    pub document: T,
    /// Warnings about unknown fields.
    pub warnings: Vec<Finding>,
    pub(super) lines: Lines,
}

impl<T> Parsed<T> {
    /// Adds line numbers to `findings`, appends the parser's warnings, and sorts them all by line.
    pub(super) fn with_warnings(&self, mut findings: Vec<Finding>) -> Vec<Finding> {
        for finding in &mut findings {
            finding.line = self.lines.get(&finding.place).copied();
        }
        findings.extend_from_slice(&self.warnings);
        findings.sort_by_key(|finding| finding.line);
        findings
    }
}

impl Keyspace {
    /// Parses the document of one keyspace. Field names may be spelled as `column_vindexes` or `columnVindexes`.
    pub fn parse(text: &str) -> Result<Parsed<Self>, Vec<Finding>> {
        parse(text, |reader, node| reader.keyspace(node))
    }
}

impl Vschema {
    /// Parses a document of all keyspaces. If it has no `keyspaces` field, each top-level key is a keyspace.
    pub fn parse(text: &str) -> Result<Parsed<Self>, Vec<Finding>> {
        parse(text, |reader, node| reader.vschema(node))
    }
}

fn parse<T>(
    text: &str,
    read: impl FnOnce(&mut VschemaReader, Node<'_>) -> T,
) -> Result<Parsed<T>, Vec<Finding>> {
    let mut reader = VschemaReader::default();
    let document = Document::new(text);
    let node = document.parse().map_err(|error| {
        let line = error.line();
        let text = error.to_string();
        let reason = text.split(" at line ").next().unwrap_or_default();
        reader.add(Severity::Error, line, format!("invalid JSON: {reason}"));
        std::mem::take(&mut reader.findings)
    })?;
    let read = read(&mut reader, node);
    reader.findings.sort_by_key(|finding| finding.line);
    if reader.findings.iter().any(Finding::is_error) {
        return Err(reader.findings);
    }
    Ok(Parsed {
        document: read,
        warnings: reader.findings,
        lines: reader.lines,
    })
}

#[derive(Default)]
struct VschemaReader {
    place: Option<JsonPath>,
    keyspace: String,
    findings: Vec<Finding>,
    lines: Lines,
}

impl VschemaReader {
    /// Records the line of `item`, and attributes the following findings to it.
    fn at(&mut self, item: Item, line: usize) {
        let keyspace = self.keyspace.clone();
        let place = JsonPath { keyspace, item };
        self.lines.insert(place.clone(), line);
        self.place = Some(place);
    }

    fn add(&mut self, severity: Severity, line: usize, message: String) {
        let place = self.place.clone().unwrap_or(JsonPath {
            keyspace: String::new(),
            item: Item::Whole,
        });
        self.findings.push(Finding {
            severity,
            place,
            line: Some(line),
            message,
        });
    }

    fn wrong(&mut self, node: Node<'_>, name: &str, expected: &str) {
        self.add(
            Severity::Error,
            node.line(),
            format!("`{name}` must be {expected}"),
        );
    }

    fn unknown(&mut self, node: Node<'_>, name: &str) {
        let message = format!("unknown field `{name}` is ignored");
        self.add(Severity::Warning, node.line(), message);
    }

    /// Returns the entries of an object whose keys are user-chosen names, and reports duplicates.
    fn entries<'a>(&mut self, node: Node<'a>, name: &str) -> Vec<(String, Node<'a>)> {
        let Some(mut entries) = node.members() else {
            self.wrong(node, name, "an object, as in `{\"name\": ..}`");
            return Vec::new();
        };
        let mut seen = BTreeSet::new();
        entries.retain(|(name, value)| {
            let is_new = seen.insert(name.clone());
            if !is_new {
                let message = format!("`{name}` appears more than once");
                self.add(Severity::Error, value.line(), message);
            }
            is_new
        });
        entries
    }

    /// Returns an object's fields with their names in snake case. Null fields are omitted.
    fn fields<'a>(&mut self, node: Node<'a>, name: &str) -> Vec<(String, Node<'a>)> {
        let mut fields = node.members().unwrap_or_default();
        if fields.is_empty() && node.members().is_none() {
            self.wrong(node, name, "an object, as in `{\"field\": ..}`");
        }
        let mut seen = BTreeSet::new();
        fields.retain_mut(|(name, value)| {
            *name = snake_case(name);
            let is_new = seen.insert(name.clone());
            if !is_new {
                let message = format!("`{name}` appears more than once");
                self.add(Severity::Error, value.line(), message);
            }
            is_new && !value.is_null()
        });
        fields
    }

    fn elements<'a>(&mut self, node: Node<'a>, name: &str) -> Vec<Node<'a>> {
        node.elements().unwrap_or_else(|| {
            self.wrong(node, name, "a list, as in `[..]`");
            Vec::new()
        })
    }

    fn flag(&mut self, node: Node<'_>, name: &str) -> bool {
        node.get().unwrap_or_else(|| {
            self.wrong(node, name, "true or false, without quotes");
            false
        })
    }

    fn text(&mut self, node: Node<'_>, name: &str) -> String {
        node.get().unwrap_or_else(|| {
            self.wrong(node, name, "a string in quotes");
            String::new()
        })
    }

    fn texts(&mut self, node: Node<'_>, name: &str) -> Vec<String> {
        let elements = self.elements(node, name);
        elements
            .into_iter()
            .map(|node| self.text(node, name))
            .collect()
    }

    fn number(&mut self, node: Node<'_>, name: &str) -> i32 {
        node.get().unwrap_or_else(|| {
            self.wrong(node, name, "an integer");
            0
        })
    }
}

/// Converts `columnVindexes` to `column_vindexes`.
fn snake_case(name: &str) -> String {
    let mut snake = String::with_capacity(name.len() + 4);
    for character in name.chars() {
        if character.is_ascii_uppercase() {
            snake.push('_');
        }
        snake.push(character.to_ascii_lowercase());
    }
    snake
}
