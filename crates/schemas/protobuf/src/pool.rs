//! Builds a prost-reflect descriptor pool from our type tables, so that the library can convert payloads to
//! and from JSON.
//!
//! The library rejects some schemas that the registry accepts, so it gets a simplified schema with only what
//! the conversion needs. All messages are declared at the top level of two files, under their full names, and
//! extensions become ordinary fields. Generated names contain a `#`.

use std::collections::{HashMap, HashSet};

use ottla_schema_format::Invalid;
use prost_reflect::{
    DescriptorPool, MessageDescriptor,
    prost_types::{
        DescriptorProto, EnumDescriptorProto, EnumOptions, EnumValueDescriptorProto, FieldDescriptorProto,
        FieldOptions, FileDescriptorProto, MessageOptions, OneofDescriptorProto,
        field_descriptor_proto::Label as Declared,
    },
};

use crate::types::{EnumType, FieldType, Kind, Label, MessageType, TypeTable};

/// The enum that is `null` in JSON.
pub(crate) const NULL_VALUE: &str = "google.protobuf.NullValue";

#[derive(Debug)]
pub(crate) struct Pool {
    /// The library's descriptor of each message, at the same index as our type.
    pub(crate) messages: Vec<MessageDescriptor>,
    /// The index of each message that an `Any` can refer to, by name.
    pub(crate) by_name: HashMap<String, usize>,
}

impl Pool {
    pub(crate) fn new(types: &TypeTable) -> Result<Self, Invalid> {
        let mut by_name = HashMap::new();
        for (index, message) in types.messages.iter().enumerate() {
            // The library assumes that any message with a well-known name has the well-known fields.
            if message.is_well_known || !message.name.starts_with("google.protobuf") {
                by_name.insert(message.name.clone(), index);
            }
        }
        let mut names: Vec<_> = (0..types.messages.len()).map(|index| format!("#{index}")).collect();
        for (name, &index) in &by_name {
            names[index].clone_from(name);
        }
        let null = types.enums.iter().position(|declared| declared.name == NULL_VALUE);
        let mut pool = DescriptorPool::new();
        pool.add_file_descriptor_protos(DescriptorBuilder { types, names: &names, null }.files())
            .map_err(|error| Invalid(format!("The schema's messages cannot be mapped to JSON: {error}.")))?;
        let messages = names.iter().map(|name| pool.get_message_by_name(name)).collect::<Option<_>>();
        Ok(Self {
            messages: messages.ok_or_else(|| Invalid("A message cannot be mapped to JSON.".into()))?,
            by_name,
        })
    }
}

struct DescriptorBuilder<'a> {
    types: &'a TypeTable,
    names: &'a [String],
    /// The index of [`NULL_VALUE`].
    null: Option<usize>,
}

impl DescriptorBuilder<'_> {
    /// Returns one file for each syntax. They import each other.
    fn files(&self) -> Vec<FileDescriptorProto> {
        let file = |syntax: &str, other: &str| FileDescriptorProto {
            name: Some(syntax.into()),
            syntax: Some(syntax.into()),
            dependency: vec![other.into()],
            ..Default::default()
        };
        let mut files = vec![file("proto2", "proto3"), file("proto3", "proto2")];
        for (message, name) in self.types.messages.iter().zip(self.names) {
            files[usize::from(message.is_proto3)].message_type.push(self.message(message, name));
        }
        for (index, declared) in self.types.enums.iter().enumerate() {
            // Each enum gets its own scope, because two enums may have constants with the same name.
            let (scope, name) = self.enum_name(index);
            let enum_type = vec![enumeration(declared, name)];
            files[0].message_type.push(DescriptorProto {
                name: Some(scope),
                enum_type,
                ..Default::default()
            });
        }
        files
    }

    /// Returns the enclosing message and the name of an enum. Only [`NULL_VALUE`] keeps its real full name,
    /// because it has a special JSON mapping.
    fn enum_name(&self, index: usize) -> (String, &'static str) {
        if self.null == Some(index) {
            ("google.protobuf".into(), "NullValue")
        } else {
            (format!("#e{index}"), "#")
        }
    }

    /// Builds a message's descriptor. Extensions, and fields whose names would collide, get generated names.
    fn message(&self, message: &MessageType, name: &str) -> DescriptorProto {
        let mut taken_names = HashSet::new();
        let mut taken_in_json = HashSet::new();
        let mut fields = Vec::new();
        for field in &message.fields {
            // The library refuses names that differ only in case and underscores.
            let is_free =
                !field.is_extension && taken_names.insert(field.name.replace('_', "").to_lowercase());
            let made_up = format!("{}#{}", field.name, field.number);
            let choices = [&field.json_name, &field.name, &made_up];
            let json_name = choices.into_iter().find(|&name| taken_in_json.insert(name.clone())).cloned();
            let name = if is_free { field.name.clone() } else { made_up };
            fields.push(FieldDescriptorProto { name: Some(name), json_name, ..self.field(message, field) });
        }
        let oneof = |name| OneofDescriptorProto { name: Some(format!("#{name}")), options: None };
        DescriptorProto {
            name: Some(name.into()),
            field: fields,
            oneof_decl: message.oneofs.iter().map(oneof).collect(),
            options: message
                .is_map_entry
                .then(|| MessageOptions { map_entry: Some(true), ..Default::default() }),
            ..Default::default()
        }
    }

    fn field(&self, message: &MessageType, field: &FieldType) -> FieldDescriptorProto {
        let is_repeated = field.label == Label::Repeated;
        let type_name = match field.kind {
            Kind::Scalar(_) => None,
            Kind::Message(index) | Kind::Group(index) => Some(format!(".{}", self.names[index])),
            Kind::Enum(index) => {
                let (scope, name) = self.enum_name(index);
                Some(format!(".{scope}.{name}"))
            }
        };
        FieldDescriptorProto {
            number: Some(field.number as i32),
            label: Some(if is_repeated { Declared::Repeated } else { Declared::Optional }.into()),
            r#type: Some(field.kind.in_descriptor()),
            type_name,
            oneof_index: field.oneof.map(|oneof| oneof as i32),
            proto3_optional: Some(matches!(field.label, Label::Optional | Label::Required)),
            options: (is_repeated && field.is_packed != message.is_proto3)
                .then(|| FieldOptions { packed: Some(field.is_packed), ..Default::default() }),
            ..Default::default()
        }
    }
}

fn enumeration(declared: &EnumType, name: &str) -> EnumDescriptorProto {
    // The library uses the first constant as the default, and takes quadratic time if the numbers are in
    // descending order.
    let mut constants: Vec<_> = declared.constants.iter().collect();
    constants.sort_by_key(|(_, number)| (*number != 0, *number));
    let constant = |(name, number): &(String, i32)| EnumValueDescriptorProto {
        name: Some(name.clone()),
        number: Some(*number),
        options: None,
    };
    EnumDescriptorProto {
        name: Some(name.into()),
        value: constants.into_iter().map(constant).collect(),
        options: Some(EnumOptions { allow_alias: Some(true), ..Default::default() }),
        ..Default::default()
    }
}
