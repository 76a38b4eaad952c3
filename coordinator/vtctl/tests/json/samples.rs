//! Encodes sample messages from their protobuf descriptors.

use prost::encoding::{bytes, double, uint64};
use prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorSet,
    field_descriptor_proto::{Label, Type},
};

/// The number of variants of a filled sample: one for each value of the longest enum, and one with large numbers.
const VARIANTS: usize = 9;

/// What a sample contains. A list of messages always has an element, so that the element's keys are printed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Sample {
    /// Every field is set: strings to the field's name, numbers to its tag. The index picks bools, enums and oneofs.
    Filled(usize),
    /// Nested messages are present, but nothing else is set.
    EmptyValues,
    /// No field is set, and nested messages are absent too.
    EmptyMessages,
}

impl Sample {
    pub fn all() -> impl Iterator<Item = Self> {
        let filled = (0..VARIANTS).map(Self::Filled);
        filled.chain([Self::EmptyValues, Self::EmptyMessages])
    }
}

pub struct Encoder {
    pub descriptors: FileDescriptorSet,
    pub sample: Sample,
    /// The value of all fields called `address`, because vtctl connects to those.
    pub address: String,
}

fn short(type_name: &str) -> &str {
    type_name.trim_start_matches(".vitrail.v1.")
}

impl Encoder {
    /// The answer to the call at this HTTP path.
    pub fn answer(&self, path: &str) -> Vec<u8> {
        let services = self.descriptors.file.iter().flat_map(|it| &it.service);
        let mut methods = services.flat_map(|it| it.method.iter().map(move |method| (it, method)));
        let (_, method) = methods
            .find(|(service, it)| path == format!("/vitrail.v1.{}/{}", service.name(), it.name()))
            .expect("vtctl calls only known methods");
        self.message(method.output_type())
    }

    /// Finds a message type's descriptor. Returns `None` for a map's entry type, so maps stay empty.
    fn descriptor(&self, name: &str) -> Option<&DescriptorProto> {
        let mut all = self.descriptors.file.iter().flat_map(|it| &it.message_type);
        all.find(|it| it.name() == short(name))
    }

    fn message(&self, name: &str) -> Vec<u8> {
        let mut out = Vec::new();
        let Some(message) = self.descriptor(name) else {
            return out;
        };
        for field in message.field.iter().filter(|it| self.is_set(message, it)) {
            let tag = field.number().unsigned_abs();
            match (field.r#type(), self.sample) {
                (Type::Message, _) if short(field.type_name()) == "Record" => {
                    bytes::encode_repeated(tag, &self.records(), &mut out);
                }
                (Type::Message, _) => {
                    bytes::encode(tag, &self.message(field.type_name()), &mut out)
                }
                (_, Sample::Filled(variant)) => self.value(message, field, variant, &mut out),
                _ => {}
            }
        }
        out
    }

    fn is_set(&self, message: &DescriptorProto, field: &FieldDescriptorProto) -> bool {
        let is_in_oneof = field.oneof_index.is_some() && !field.proto3_optional();
        match self.sample {
            Sample::Filled(variant) if is_in_oneof => {
                let fields = message.field.iter();
                let choices =
                    Vec::from_iter(fields.filter(|it| it.oneof_index == field.oneof_index));
                choices[variant % choices.len()] == field
            }
            Sample::Filled(_) => true,
            Sample::EmptyValues => !is_in_oneof,
            // Always include the `RowCheck`: without one, `vtctl replica-set check` waits ten seconds for the agent.
            Sample::EmptyMessages if short(field.type_name()) == "RowCheck" => true,
            Sample::EmptyMessages => field.label() == Label::Repeated,
        }
    }

    /// Encodes one sample topology record of each kind.
    fn records(&self) -> Vec<Vec<u8>> {
        let kinds = self
            .descriptor("RecordValue")
            .expect("it is in records.proto");
        let record = |kind: &FieldDescriptorProto| {
            let (mut value, mut record) = (Vec::new(), Vec::new());
            let tag = kind.number().unsigned_abs();
            bytes::encode(tag, &self.message(kind.type_name()), &mut value);
            // The fields `revision` and `value` of Record.
            uint64::encode(2, &tag.into(), &mut record);
            bytes::encode(3, &value, &mut record);
            record
        };
        kinds.field.iter().map(record).collect()
    }

    fn value(
        &self,
        message: &DescriptorProto,
        field: &FieldDescriptorProto,
        variant: usize,
        out: &mut Vec<u8>,
    ) {
        let tag = field.number().unsigned_abs();
        match field.r#type() {
            Type::String | Type::Bytes => {
                let text = match (message.name(), field.name()) {
                    (_, "address") => self.address.as_str(),
                    // Use a real event kind: `vtctl why` explains nothing without an event that starts a failover.
                    ("AuditEvent", "kind") => "failover.revoke",
                    (_, name) => name,
                };
                bytes::encode(tag, &text.as_bytes().to_vec(), out);
            }
            Type::Double => double::encode(tag, &(f64::from(tag) + 0.5), out),
            Type::Bool => {
                // Derive booleans from the field's tag, so that each is true in a different set of sample variants.
                let is_true = (tag >> (variant % 4)) as usize % 2 == variant / 4 % 2;
                uint64::encode(tag, &is_true.into(), out);
            }
            Type::Enum => {
                let mut enums = self.descriptors.file.iter().flat_map(|it| &it.enum_type);
                let found = enums.find(|it| it.name() == short(field.type_name()));
                let values = &found.expect("answers have no nested enums").value;
                let number = values[variant % values.len()].number();
                uint64::encode(tag, &number.unsigned_abs().into(), out);
            }
            // The last variant has large numbers, because vtctl prints a report with a high age differently.
            _ if variant == VARIANTS - 1 => uint64::encode(tag, &(u64::from(tag) * 1_000), out),
            _ => uint64::encode(tag, &tag.into(), out),
        }
    }
}
