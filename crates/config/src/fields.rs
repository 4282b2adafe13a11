//! A macro that declares typed configuration structs, with one line that binds each field to its setting.

use crate::value::Value;

/// Declares a struct and its `read`, which takes every field from the given source.
///
/// `field: type = "key";` reads a key, and documents the field with the name of the key.
/// `field: type = { expression };` computes a field from the source.
macro_rules! fields {
    ($(#[$about:meta])* $name:ident($from:ident: $source:ty) {$(
        $(#[$doc:meta])* $field:ident: $type:ty = $($key:literal)? $({ $read:expr })?;
    )*}) => {
        $(#[$about])*
        #[derive(Clone, Debug, PartialEq)]
        pub struct $name {$(
            $(#[doc = concat!("`", $key, "`.")])?
            $(#[$doc])*
            pub $field: $type,
        )*}

        impl $name {
            pub(crate) fn read($from: &mut $source) -> Self {
                Self {$(
                    $field: $(crate::fields::FromValue::from_value($from.value($key)))? $($read)?,
                )*}
            }
        }
    };
}
pub(crate) use fields;

/// Converts the value of a setting to the type of a field. `None` means that the value is null.
pub(crate) trait FromValue {
    fn from_value(value: Option<Value>) -> Self;
}

impl FromValue for i64 {
    fn from_value(value: Option<Value>) -> Self {
        match value {
            Some(Value::Number(number)) => number,
            _ => unreachable!("the key is a number with a default"),
        }
    }
}

impl FromValue for i32 {
    fn from_value(value: Option<Value>) -> Self {
        Self::try_from(i64::from_value(value)).expect("the key is an INT or SHORT")
    }
}

/// Negative numbers become 0. Only keys with the range `Any` accept negative numbers.
impl FromValue for u32 {
    fn from_value(value: Option<Value>) -> Self {
        i32::from_value(value).max(0).unsigned_abs()
    }
}

/// Negative numbers become 0.
impl FromValue for u64 {
    fn from_value(value: Option<Value>) -> Self {
        i64::from_value(value).max(0).unsigned_abs()
    }
}

impl FromValue for usize {
    fn from_value(value: Option<Value>) -> Self {
        u32::from_value(value) as Self
    }
}

impl FromValue for f64 {
    fn from_value(value: Option<Value>) -> Self {
        match value {
            Some(Value::Real(number)) => number,
            _ => unreachable!("the key is a DOUBLE with a default"),
        }
    }
}

impl FromValue for bool {
    fn from_value(value: Option<Value>) -> Self {
        value == Some(Value::Boolean(true))
    }
}

/// An empty string becomes `None`.
impl FromValue for Option<String> {
    fn from_value(value: Option<Value>) -> Self {
        value.map(|value| value.to_string()).filter(|text| !text.is_empty())
    }
}

/// Null becomes the empty list.
impl FromValue for Vec<String> {
    fn from_value(value: Option<Value>) -> Self {
        match value {
            Some(Value::List(items)) => items.into_iter().filter(|item| !item.is_empty()).collect(),
            _ => Self::new(),
        }
    }
}
