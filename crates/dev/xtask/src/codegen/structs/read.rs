//! Generates the functions that read structures.

use std::fmt::Write as _;

use anyhow::{Context, Result, bail};

use super::super::names::field as field_name;
use super::super::schema::{Field, Type};
use super::scope::{Flexible, Scope, rust_type};

/// Returns the variable for a field's value. It has the field's name, unless the generated code uses that
/// name itself.
fn local(field: &Field) -> String {
    let name = field_name(&field.name);
    if matches!(name.as_str(), "version" | "buf" | "flexible" | "tag" | "size") {
        format!("its_{name}")
    } else {
        name
    }
}

pub(super) fn read(out: &mut String, scope: &Scope<'_>) -> Result<()> {
    writeln!(out, "fn read<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {{")?;
    let uses_flexible = !matches!(scope.flexible(), Flexible::Never);
    scope.flexible().bind(out);
    for field in scope.fields {
        let name = local(field);
        let get = get(scope, field)?;
        let mutable = if scope.tagged(field).is_empty() { "" } else { "mut " };
        let default = scope.default(field)?;
        let annotation = format!("{mutable}{name}: {}", rust_type(field));
        match scope.inline(field).condition(scope.versions) {
            None => writeln!(out, "let {mutable}{name} = {get};")?,
            Some(never) if never == "false" => writeln!(out, "let {annotation} = {default};")?,
            Some(when) => writeln!(out, "let {annotation} = if {when} {{ {get} }} else {{ {default} }};")?,
        }
    }
    if uses_flexible {
        read_tags(out, scope)?;
    }
    let names: Vec<_> = scope
        .fields
        .iter()
        .map(|field| (field_name(&field.name), local(field)))
        .map(|(name, local)| if name == local { name } else { format!("{name}: {local}") })
        .collect();
    let tags = if scope.message.flexible.is_empty() {
        ""
    } else if uses_flexible {
        "unknown_tagged_fields"
    } else {
        "unknown_tagged_fields: BTreeMap::new()"
    };
    writeln!(
        out,
        "Ok(Self {{ {}{}{tags} }})\n}}",
        names.join(", "),
        if names.is_empty() { "" } else { ", " }
    )?;
    Ok(())
}

fn read_tags(out: &mut String, scope: &Scope<'_>) -> Result<()> {
    let tagged: Vec<_> = scope.fields.iter().filter(|field| field.tag.is_some()).collect();
    let always = matches!(scope.flexible(), Flexible::Always);
    let (open, close) = if always { ("", "") } else { ("if flexible {", "}") };
    if tagged.is_empty() {
        let read = "wire::get_unknown_tags(buf)?";
        let value = if always {
            read.to_owned()
        } else {
            format!("if flexible {{ {read} }} else {{ BTreeMap::new() }}")
        };
        writeln!(out, "let unknown_tagged_fields = {value};")?;
        return Ok(());
    }
    writeln!(out, "let mut unknown_tagged_fields = BTreeMap::new();\n{open}")?;
    writeln!(out, "for _ in 0..wire::get_tag_count(buf)? {{")?;
    writeln!(out, "let (tag, size) = wire::get_tag(buf)?;\nmatch tag {{")?;
    for field in tagged {
        let (tag, _) = field.tag.context("a tagged field has a tag")?;
        let guard = match scope.tagged(field).condition(scope.versions.intersect(scope.message.flexible)) {
            Some(when) => format!(" if {when}"),
            None => String::new(),
        };
        writeln!(out, "{tag}{guard} => {} = {},", local(field), get(scope, field)?)?;
        if !guard.is_empty() {
            writeln!(out, "{tag} => return wire::misplaced(tag, version),")?;
        }
    }
    writeln!(
        out,
        "_ => wire::get_unknown_tag(buf, tag, size, &mut unknown_tagged_fields)?,\n}}\n}}\n{close}"
    )?;
    Ok(())
}

/// Returns an expression that reads a field's value from `buf`.
fn get(scope: &Scope<'_>, field: &Field) -> Result<String> {
    let null = !field.nullable.is_empty();
    let nullable = scope.nullable(field);
    let flexible = scope.flexible();
    let flexible = flexible.rust();
    Ok(match &field.ty {
        Type::Array(element) => {
            let item = get_element(scope, field, element)?;
            if null {
                format!("wire::get_nullable_array(buf, {flexible}, {nullable}, {item})?")
            } else {
                format!("wire::get_array(buf, {flexible}, {item})?")
            }
        }
        Type::Struct(name) if null && field.tag.is_some() => format!(
            "if wire::get_tagged_presence(buf)? {{ Some({name}::read(buf, version)?) }} else {{ None }}"
        ),
        Type::Struct(name) if null => format!(
            "if wire::get_presence(buf, {nullable})? {{ Some({name}::read(buf, version)?) }} else {{ None }}"
        ),
        Type::Struct(name) => format!("{name}::read(buf, version)?"),
        Type::String if null => format!("wire::get_nullable_string(buf, {flexible}, {nullable})?"),
        Type::String => format!("wire::get_string(buf, {flexible})?"),
        Type::Bytes if null => {
            format!("wire::get_nullable_bytes(buf, {flexible}, {nullable})?")
        }
        Type::Bytes if field.is_secret() => format!("wire::get_bytes(buf, {flexible})?.into()"),
        Type::Bytes => format!("wire::get_bytes(buf, {flexible})?"),
        Type::Scalar(rust, _) => format!("wire::get_{}(buf)?", rust.to_lowercase()),
    })
}

fn get_element(scope: &Scope<'_>, field: &Field, element: &Type) -> Result<String> {
    let flexible = scope.flexible();
    let flexible = flexible.rust();
    Ok(match element {
        Type::Struct(name) => format!("|buf| {name}::read(buf, version)"),
        Type::String => format!("|buf| wire::get_string(buf, {flexible})"),
        Type::Bytes => format!("|buf| wire::get_bytes(buf, {flexible})"),
        Type::Array(_) => bail!("an array of arrays: {}", field.name),
        Type::Scalar(rust, _) => format!("wire::get_{}", rust.to_lowercase()),
    })
}
