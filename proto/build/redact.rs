//! `Debug` for messages that have fields marked `[debug_redact = true]`.
//!
//! Of such a field, the output shows only whether it is set, or how many values it has.

use protox::prost_reflect::{DescriptorPool, FieldDescriptor, Kind};
use std::collections::BTreeSet;
use tonic_prost_build::Builder;

/// The build fails if a text field has one of these words in its name and is not marked.
const SECRET_WORDS: [&str; 5] = ["password", "passphrase", "token", "secret", "credential"];

/// Turns off the derived `Debug` of these messages, and returns the code that replaces it.
pub(crate) fn configure(
    mut builder: Builder,
    pool: &DescriptorPool,
) -> Result<(Builder, String), String> {
    let mut code = String::new();
    for message in pool.all_messages() {
        let (hidden, shown): (Vec<_>, Vec<_>) = message.fields().partition(is_redacted);
        if let Some(field) = shown.iter().find(|field| looks_secret(field)) {
            return Err(format!("{} needs [debug_redact = true]", field.full_name()));
        }
        if hidden.is_empty() {
            continue;
        }
        // A oneof is one field of the struct.
        let mut names: Vec<String> = Vec::new();
        for field in &shown {
            names.push(oneof_of(field).unwrap_or_else(|| field.name().to_owned()));
        }
        names.dedup();
        let line = |name: &str, value: &str| format!(".field(\"{name}\", &{value})");
        let mut fields: String = (names.iter())
            .map(|name| line(name, &format!("self.r#{name}")))
            .collect();
        for field in &hidden {
            if oneof_of(field).is_some() {
                return Err(format!("{}: a oneof cannot be redacted", field.full_name()));
            }
            let name = field.name();
            let summary = match (field.is_list() || field.is_map(), field.supports_presence()) {
                (true, _) => format!("self.r#{name}.len()"),
                (false, true) => format!("self.r#{name}.is_some()"),
                (false, false) => format!("!self.r#{name}.is_empty()"),
            };
            fields += &line(name, &summary);
        }
        let name = message.name();
        code += &format!(
            "impl std::fmt::Debug for {name} {{
                fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {{
                    f.debug_struct(\"{name}\"){fields}.finish()
                }}
            }}\n"
        );
        let path = format!(".{}", message.full_name());
        builder = builder.skip_debug([&path]);
        // That also turns it off for the message's oneofs.
        for oneof in shown.iter().filter_map(oneof_of).collect::<BTreeSet<_>>() {
            builder = builder.enum_attribute(format!("{path}.{oneof}"), "#[derive(Debug)]");
        }
    }
    Ok((builder, code))
}

pub(crate) fn is_redacted(field: &FieldDescriptor) -> bool {
    let options = field.options();
    let option = options.get_field_by_name("debug_redact");
    option.is_some_and(|value| value.as_bool() == Some(true))
}

fn looks_secret(field: &FieldDescriptor) -> bool {
    matches!(field.kind(), Kind::String | Kind::Bytes)
        && SECRET_WORDS.iter().any(|word| field.name().contains(word))
}

/// The name of the field's oneof, unless that only stands for `optional`.
fn oneof_of(field: &FieldDescriptor) -> Option<String> {
    let oneof = field.containing_oneof()?;
    (!field.field_descriptor_proto().proto3_optional()).then(|| oneof.name().to_owned())
}
