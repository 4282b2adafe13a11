//! The keyword `multipleOf`. boon divides doubles, and so finds that 19.99 is no multiple of 0.01.

use std::iter::successors;

use boon::Format;

/// Returns each divisor with a format that checks it. A format is a plain function, so it can have no data.
macro_rules! formats {
    ($($divisor:literal)*) => {
        &[$(($divisor, Format {
            name: stringify!($divisor),
            func: |value| match value.as_f64() {
                Some(number) if !is_multiple(number, $divisor) => Err("no multiple".into()),
                _ => Ok(()),
            },
        })),*]
    };
}

/// The decimal divisors that are checked exactly, with the largest first.
pub(crate) const FORMATS: &[(f64, Format)] = formats!(
    0.2 0.1 0.05 0.025 0.02 0.01 0.005 0.0025 0.002 0.001 0.0005 0.0001 1e-5 1e-6 1e-7 1e-8 1e-9 1e-10
);

/// The way to check a divisor.
pub(crate) enum Multiple {
    /// The divisor is exact as a double.
    Divide,
    /// A format checks the divisor. It is loose if it checks only a factor, or if there is no format.
    Format { name: Option<&'static str>, is_loose: bool },
}

impl Multiple {
    pub(crate) fn of(divisor: f64) -> Self {
        if divisor.fract() == 0.0 || (divisor * 1024.0).fract() == 0.0 {
            return Self::Divide;
        }
        match FORMATS.iter().find(|(factor, _)| is_multiple(divisor, *factor)) {
            Some((factor, format)) => Self::Format { name: Some(format.name), is_loose: *factor != divisor },
            None => Self::Format { name: None, is_loose: true },
        }
    }
}

/// True if a number is a multiple of the divisor, when both are written with their fewest digits.
pub(crate) fn is_multiple(number: f64, divisor: f64) -> bool {
    let number = Decimal::of(number);
    let divisor = Decimal::of(divisor);
    // Further factors of ten cannot help: 64 bits have fewer than 64 factors of two or five.
    let tens = (number.exponent - divisor.exponent).min(64);
    let modulus = u128::from(divisor.digits.max(1));
    let rests = successors(Some(u128::from(number.digits) % modulus), |rest| Some(rest * 10 % modulus));
    number.digits == 0 || (0..=tens).zip(rests).any(|(_, rest)| rest == 0)
}

/// The absolute value of a number as it is written: `digits` times ten to the power of `exponent`.
#[derive(Clone, Copy, Debug)]
struct Decimal {
    /// It does not end with 0, unless it is 0.
    digits: u64,
    exponent: i32,
}

impl Decimal {
    fn of(number: f64) -> Self {
        let text = format!("{:e}", number.abs());
        let (mantissa, exponent) = text.split_once('e').unwrap_or_default();
        let digits = mantissa.replace('.', "");
        let exponent = exponent.parse::<i32>().unwrap_or_default() + 1 - digits.len() as i32;
        Self { digits: digits.parse().unwrap_or_default(), exponent }
    }
}
