//! Generates the functions that write structures.

use std::fmt::Write as _;

use anyhow::{Context, Result, bail};

use super::super::names::field as field_name;
use super::super::schema::{Field, Type};
use super::scope::{Flexible, Scope};

pub(super) fn write(out: &mut String, scope: &Scope<'_>) -> Result<()> {
    writeln!(out, "fn write<S: Sink>(&self, out: &mut S, version: i16) -> Result<()> {{")?;
    scope.flexible().bind(out);
    for field in scope.fields {
        let name = field_name(&field.name);
        let put = put(scope, field, "out", &format!("self.{name}"))?;
        let absent = if field.ignorable {
            String::new()
        } else {
            format!("if {} {{ return wire::absent(\"{name}\", version); }}", scope.is_set(field)?)
        };
        match scope.inline(field).condition(scope.versions) {
            None => writeln!(out, "{put}")?,
            Some(never) if never == "false" => match scope.tagged(field).condition(scope.versions) {
                Some(when) if !absent.is_empty() && when != "false" => {
                    let unless = scope.tagged(field).negated_condition(scope.versions);
                    writeln!(
                        out,
                        "if {unless} && {} {{ return wire::absent(\"{name}\", version); }}",
                        scope.is_set(field)?
                    )?;
                }
                _ => {}
            },
            Some(when) if absent.is_empty() || field.tag.is_some() => writeln!(out, "if {when} {{ {put} }}")?,
            Some(when) => writeln!(out, "if {when} {{ {put} }} else {absent}")?,
        }
    }
    if !matches!(scope.flexible(), Flexible::Never) {
        write_tags(out, scope)?;
    }
    writeln!(out, "Ok(())\n}}\n")?;
    Ok(())
}

fn write_tags(out: &mut String, scope: &Scope<'_>) -> Result<()> {
    let mut tagged: Vec<_> = scope.fields.iter().filter(|field| field.tag.is_some()).collect();
    tagged.sort_by_key(|field| field.tag.map(|(tag, _)| tag));
    let always = matches!(scope.flexible(), Flexible::Always);
    let (open, close) = if always { ("", "") } else { ("if flexible {", "}") };
    writeln!(out, "{open}")?;
    if tagged.is_empty() {
        writeln!(out, "wire::put_unknown_tags(out, &self.unknown_tagged_fields);\n{close}")?;
        return Ok(());
    }
    writeln!(out, "let mut tags = wire::Tags::default();")?;
    for field in tagged {
        let name = field_name(&field.name);
        let (tag, _) = field.tag.context("a tagged field has a tag")?;
        let mut when = scope.is_set(field)?;
        if let Some(versions) =
            scope.tagged(field).condition(scope.versions.intersect(scope.message.flexible))
        {
            when = format!("{versions} && {when}");
        }
        let put = put(scope, field, "value", &format!("self.{name}"))?;
        writeln!(out, "if {when} {{ let value = tags.open(); {put} tags.close({tag}); }}")?;
    }
    writeln!(out, "tags.put(out, &self.unknown_tagged_fields);\n{close}")?;
    Ok(())
}

/// Returns a statement that writes a field's value to `sink`.
fn put(scope: &Scope<'_>, field: &Field, sink: &str, value: &str) -> Result<String> {
    let null = !field.nullable.is_empty();
    let nullable = scope.nullable(field);
    let flexible = scope.flexible();
    let flexible = flexible.rust();
    Ok(match &field.ty {
        Type::Array(element) => {
            let item = put_element(scope, field, element)?;
            let slice = if null { format!("{value}.as_deref()") } else { format!("Some(&{value}[..])") };
            let nullable = if null { nullable } else { "false".to_owned() };
            format!("wire::put_array({sink}, {slice}, {flexible}, {nullable}, {item})?;")
        }
        Type::Struct(_) if null && field.tag.is_some() => format!(
            "wire::put_tagged_presence({sink}, {value}.is_some());\n\
             if let Some(value_) = &{value} {{ value_.write({sink}, version)?; }}"
        ),
        Type::Struct(_) if null => format!(
            "wire::put_presence({sink}, {value}.is_some(), {nullable})?;\n\
             if let Some(value_) = &{value} {{ value_.write({sink}, version)?; }}"
        ),
        Type::Struct(_) => format!("{value}.write({sink}, version)?;"),
        Type::String if null => {
            format!("wire::put_string({sink}, {value}.as_deref(), {flexible}, {nullable})?;")
        }
        Type::String => format!("wire::put_string({sink}, Some(&{value}), {flexible}, false)?;"),
        Type::Bytes if null => {
            format!("wire::put_bytes({sink}, {value}.as_deref(), {flexible}, {nullable})?;")
        }
        Type::Bytes => {
            format!("wire::put_bytes({sink}, Some(&{value}), {flexible}, false)?;")
        }
        Type::Scalar(..) if null => bail!("a nullable scalar: {}", field.name),
        Type::Scalar(rust, _) => format!("{sink}.{}({value});", rust.to_lowercase()),
    })
}

/// Returns the function that writes an element of an array.
fn put_element(scope: &Scope<'_>, field: &Field, element: &Type) -> Result<String> {
    let flexible = scope.flexible();
    let flexible = flexible.rust();
    Ok(match element {
        Type::Struct(_) => "|out, item| { item.write(out, version) }".to_owned(),
        Type::String => format!("|out, item| {{ wire::put_string(out, Some(item), {flexible}, false) }}"),
        Type::Bytes => format!("|out, item| {{ wire::put_bytes(out, Some(item), {flexible}, false) }}"),
        Type::Array(_) => bail!("an array of arrays: {}", field.name),
        Type::Scalar(rust, _) => format!("wire::put_{}", rust.to_lowercase()),
    })
}
