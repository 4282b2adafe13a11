//! Floating-point numbers in the notation of Java, which Kafka's responses and tools use.

use std::fmt::{Debug, LowerExp};

/// Formats a number like `Double.toString` or `Float.toString`, for example `0.5` and `1.048576E7`.
pub fn java_double(number: impl Into<f64> + Copy + Debug + LowerExp) -> String {
    let value: f64 = number.into();
    if value.is_infinite() {
        return if value > 0.0 { "Infinity" } else { "-Infinity" }.to_owned();
    }
    if value.is_nan() || value == 0.0 || (1e-3..1e7).contains(&value.abs()) {
        return format!("{number:?}");
    }
    let shortest = format!("{number:e}");
    // Java prints at least two digits, and chooses the closest ones, as in `4.9E-324`.
    let text = if shortest.contains('.') { shortest } else { format!("{number:.1e}") };
    text.replace('e', "E")
}
