//! Evaluates `multipleOf` in decimal arithmetic, because floating-point division would find that 19.99 is not
//! a multiple of 0.01.

use std::{fmt::LowerExp, iter::successors};

/// True if `number` is a multiple of `divisor`, taking each as its shortest decimal representation.
pub(crate) fn is_multiple(number: impl LowerExp, divisor: f64) -> bool {
    let number = Decimal::of(number);
    let divisor = Decimal::of(divisor);
    // More than 64 factors of ten cannot change the result, because a 64-bit divisor has fewer than 64
    // factors of two or five.
    let tens = (number.exponent - divisor.exponent).min(64);
    let modulus = u128::from(divisor.digits.max(1));
    let rests = successors(Some(u128::from(number.digits) % modulus), |rest| Some(rest * 10 % modulus));
    number.digits == 0 || (0..=tens).zip(rests).any(|(_, rest)| rest == 0)
}

/// The absolute value of a number as it is written: `digits` times ten to the power of `exponent`.
#[derive(Clone, Copy, Debug)]
struct Decimal {
    /// Has no trailing zeros, unless it is 0.
    digits: u64,
    exponent: i32,
}

impl Decimal {
    fn of(number: impl LowerExp) -> Self {
        let text = format!("{number:e}");
        let (mantissa, exponent) = text.split_once('e').unwrap_or_default();
        let digits = mantissa.replace(['-', '.'], "");
        let exponent = exponent.parse::<i32>().unwrap_or_default() + 1 - digits.len() as i32;
        Self { digits: digits.parse().unwrap_or_default(), exponent }
    }
}
