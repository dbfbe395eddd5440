//! Decimal numbers. Floats would confuse large bounds, and deny that 0.3 is a multiple of 0.1.

use std::cmp::Ordering;
use std::fmt;

/// The significant digits that are kept.
const DIGITS: u32 = 36;

/// `digits` times ten to the power of `exponent`. The digits have no trailing zero, so equal numbers are equal values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Decimal {
    digits: i128,
    exponent: i64,
}

impl Decimal {
    pub(super) const ZERO: Self = Self { digits: 0, exponent: 0 };
    pub(super) const ONE: Self = Self { digits: 1, exponent: 0 };

    pub(super) fn new(mut digits: i128, mut exponent: i64) -> Self {
        if digits == 0 {
            return Self::ZERO;
        }
        while digits % 10 == 0 {
            (digits, exponent) = (digits / 10, exponent + 1);
        }
        Self { digits, exponent }
    }

    pub(super) fn count(count: usize) -> Self {
        Self::new(count as i128, 0)
    }

    /// Reads a JSON number.
    pub(super) fn parse(text: &str) -> Self {
        let (mantissa, power) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let power = power.parse().unwrap_or(if power.starts_with('-') { i32::MIN } else { i32::MAX });
        let places = mantissa.split_once('.').map_or(0, |(_, fraction)| fraction.len());
        let (mut digits, mut exponent) = (0, i64::from(power) - places as i64);
        for digit in mantissa.bytes().filter(u8::is_ascii_digit) {
            if digits < const { 10i128.pow(DIGITS - 1) } {
                digits = digits * 10 + i128::from(digit - b'0');
            } else {
                exponent += 1;
            }
        }
        Self::new(if text.starts_with('-') { -digits } else { digits }, exponent)
    }

    pub(super) fn is_integer(self) -> bool {
        self.exponent >= 0
    }

    /// Rounds down, unless the number is very large or very small.
    pub(super) fn floor(self) -> Option<i128> {
        let scale = 10i128.checked_pow(self.exponent.unsigned_abs().try_into().ok()?)?;
        let floor = if self.is_integer() { self.digits.checked_mul(scale)? } else { self.digits.div_euclid(scale) };
        (floor.unsigned_abs() < 10u128.pow(DIGITS)).then_some(floor)
    }

    /// Whether a positive `divisor` divides the number.
    pub(super) fn is_multiple_of(self, divisor: Self) -> bool {
        let Ok(tens) = u64::try_from(self.exponent - divisor.exponent) else { return self.digits == 0 };
        let mut rest = divisor.digits >> tens.min(divisor.digits.trailing_zeros().into());
        for _ in 0..tens {
            if rest % 5 != 0 {
                break;
            }
            rest /= 5;
        }
        self.digits % rest == 0
    }

    /// Returns a key that sorts like the number.
    fn key(self) -> (i64, i64, i128) {
        let (sign, length) = (self.digits.signum() as i64, self.digits.unsigned_abs().checked_ilog10().unwrap_or(0));
        (sign, sign * (self.exponent + i64::from(length)), self.digits * 10i128.pow(DIGITS - length))
    }
}

impl Ord for Decimal {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key().cmp(&other.key())
    }
}

impl PartialOrd for Decimal {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let places = self.exponent.unsigned_abs() as usize;
        match self.exponent {
            0..=20 => write!(out, "{}{}", self.digits, "0".repeat(places)),
            -20..0 => {
                let (digits, scale) = (self.digits.abs(), 10i128.pow(places as u32));
                write!(out, "{}{}.{:0places$}", if self.digits < 0 { "-" } else { "" }, digits / scale, digits % scale)
            }
            exponent => write!(out, "{}e{exponent}", self.digits),
        }
    }
}
