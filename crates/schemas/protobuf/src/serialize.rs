//! Turns a parsed file into the descriptor that a compiler would write, with fully qualified names, resolved
//! types and binary options.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use ottla_schema_format::Invalid;
use prost_reflect::prost::Message as _;

use crate::{
    descriptor::{Enum, Field, File, Message},
    link::Linker,
    literal,
    names::{self, join},
    options::Options,
    types::Kind,
};

/// Returns the descriptor of the file that was linked last, in base64.
pub(crate) fn base64(linker: &Linker<'_>, mut file: File) -> Result<String, Invalid> {
    let resolver = DescriptorResolver(linker);
    let package = &file.package;
    // A descriptor needs a name, and a schema has none.
    file.name = "default".into();
    resolver.options(package, "FileOptions", &mut file.options)?;
    resolver.scope(package, &mut file.messages, &mut file.enums, &mut file.extensions)?;
    for service in &mut file.services {
        let scope = &join(package, &service.name);
        resolver.options(package, "ServiceOptions", &mut service.options)?;
        for method in &mut service.methods {
            resolver.options(scope, "MethodOptions", &mut method.options)?;
            method.input = resolver.message_name(scope, &method.input)?;
            method.output = resolver.message_name(scope, &method.output)?;
        }
    }
    Ok(STANDARD.encode(file.encode_to_vec()))
}

struct DescriptorResolver<'a>(&'a Linker<'a>);

impl DescriptorResolver<'_> {
    fn scope(
        &self,
        scope: &str,
        messages: &mut [Message],
        enums: &mut [Enum],
        extensions: &mut [Field],
    ) -> Result<(), Invalid> {
        messages.iter_mut().try_for_each(|message| self.message(scope, message))?;
        for declared in enums {
            self.options(scope, "EnumOptions", &mut declared.options)?;
            for constant in &mut declared.constants {
                self.options(scope, "EnumValueOptions", &mut constant.options)?;
            }
        }
        for extension in extensions {
            extension.extendee = self.message_name(scope, &extension.extendee)?;
            self.field(scope, extension)?;
        }
        Ok(())
    }

    fn message(&self, outer: &str, message: &mut Message) -> Result<(), Invalid> {
        let scope = &join(outer, &message.name);
        self.options(outer, "MessageOptions", &mut message.options)?;
        for range in &mut message.extension_ranges {
            self.options(outer, "ExtensionRangeOptions", &mut range.options)?;
        }
        for oneof in &mut message.oneofs {
            self.options(scope, "OneofOptions", &mut oneof.options)?;
        }
        message.fields.iter_mut().try_for_each(|field| self.field(scope, field))?;
        self.scope(scope, &mut message.messages, &mut message.enums, &mut message.extensions)
    }

    fn field(&self, scope: &str, field: &mut Field) -> Result<(), Invalid> {
        let kind = self.0.names.field_kind(scope, field)?;
        if !matches!(kind, Kind::Scalar(_)) {
            field.type_name = format!(".{}", self.0.types.name(kind));
        }
        field.kind = kind.in_descriptor();
        field.default_value = literal::default_value(self.0, field, kind)?;
        field.json_name.take_if(|name| *name == names::json_name(&field.name));
        self.options(scope, "FieldOptions", &mut field.options)
    }

    fn message_name(&self, scope: &str, name: &str) -> Result<String, Invalid> {
        Ok(format!(".{}", self.0.types.messages[self.0.names.message(scope, name)?].name))
    }

    fn options(&self, scope: &str, kind: &str, bytes: &mut Vec<u8>) -> Result<(), Invalid> {
        *bytes = Options { linker: self.0, scope, kind }.interpreted(bytes)?;
        Ok(())
    }
}
