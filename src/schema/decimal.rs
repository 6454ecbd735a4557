//! Exact numbers. No operation expands an exponent, so `1e999999999` costs as little as `1`.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

/// `digits` times ten to the power of `exponent`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Decimal {
    is_negative: bool,
    /// Without zeros at either end, and so empty for zero.
    digits: String,
    exponent: i64,
}

impl Decimal {
    /// `text` is a JSON number.
    pub fn new(text: &str) -> Self {
        let (all_digits, exponent) = split(text);
        let digits = all_digits.trim_end_matches('0');
        let zeros = (all_digits.len() - digits.len()) as i64;
        Self {
            is_negative: text.starts_with('-') && !digits.is_empty(),
            exponent: if digits.is_empty() {
                0
            } else {
                exponent + zeros
            },
            digits: digits.to_owned(),
        }
    }

    /// This number times ten to the power of `scale`. `None` unless that is an integer of at most `digits_max` digits.
    pub fn unscaled(&self, scale: usize, digits_max: usize) -> Option<String> {
        if self.is_zero() {
            return Some("0".to_owned());
        }
        let zeros = usize::try_from(self.exponent + scale as i64).ok()?;
        let sign = if self.is_negative { "-" } else { "" };
        (self.digits.len() + zeros <= digits_max)
            .then(|| [sign, &self.digits, &"0".repeat(zeros)].concat())
    }

    pub fn digit_count(&self) -> usize {
        self.digits.len()
    }

    pub fn is_zero(&self) -> bool {
        self.digits.is_empty()
    }

    pub fn is_integer(&self) -> bool {
        self.exponent >= 0
    }

    pub fn to_double(&self) -> f64 {
        self.to_string().parse().unwrap_or_default()
    }

    pub fn compare(&self, other: &Self) -> Ordering {
        let size = |it: &Self| (!it.is_zero(), it.digits.len() as i64 + it.exponent);
        let by_size = size(self).cmp(&size(other));
        let by_size = by_size.then_with(|| self.digits.cmp(&other.digits));
        match (self.is_negative, other.is_negative) {
            (false, false) => by_size,
            (true, true) => by_size.reverse(),
            (is_negative, is_other_negative) => is_other_negative.cmp(&is_negative),
        }
    }

    /// A divisor of more than 37 digits is treated as dividing only numbers with the same digits.
    pub fn is_multiple_of(&self, divisor: &Self) -> bool {
        let shift = self.exponent - divisor.exponent;
        if self.is_zero() || divisor.is_zero() || shift < 0 {
            return self.is_zero();
        }
        let modulus = divisor.digits.parse::<u128>().ok();
        let Some(modulus) = modulus.filter(|_| divisor.digits.len() <= 37) else {
            return self.digits == divisor.digits;
        };
        // Zeros add only twos and fives, and the modulus has fewer of these than it has bits.
        let zeros = std::iter::repeat_n(b'0', shift.min(i64::from(modulus.ilog2())) as usize);
        let digits = self.digits.bytes().chain(zeros);
        digits.fold(0, |rest, it| (rest * 10 + u128::from(it - b'0')) % modulus) == 0
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (digits, exponent) = match self.exponent {
            zeros @ 1..=20 => (self.digits.clone() + &"0".repeat(zeros as usize), 0),
            exponent => (self.digits.clone(), exponent),
        };
        f.write_str(&spell(self.is_negative, &digits, exponent))
    }
}

/// Whether a string is a number. Unlike JSON, a `+` and leading zeros are allowed.
pub(crate) fn is_number(text: &str) -> bool {
    text.parse::<f64>().is_ok() && text.contains(|it: char| it.is_ascii_digit())
}

/// Returns the nearest `f32` or `f64`. `None` on overflow, on underflow to zero, or if it is a different integer than
/// the one written.
pub(crate) fn nearest_real<T: FromStr + Into<f64> + fmt::LowerExp + Copy>(text: &str) -> Option<T> {
    let value: T = text.parse().ok()?;
    let wide: f64 = value.into();
    let is_large_integer = text.len() > 7 && !text.contains(['.', 'e', 'E']);
    let must_be_kept = is_large_integer || wide == 0.0;
    (wide.is_finite() && (!must_be_kept || is_kept(text, value))).then_some(value)
}

/// Whether the finite `value` is the number in `text`: exactly, or in its shortest spelling.
pub(crate) fn is_kept<T: Into<f64> + fmt::LowerExp + Copy>(text: &str, value: T) -> bool {
    let (written, wide) = (Decimal::new(text), value.into());
    let is_written = |spelling: String| Decimal::new(&spelling) == written;
    is_written(format!("{value:e}"))
        || is_written(format!("{wide:e}"))
        || wide.fract() == 0.0 && is_written(format!("{wide:.0}"))
}

/// A JSON number as Java's `BigDecimal` prints it: `1.50` stays, and `15e2` becomes `1.5E+3`. `None` beyond its range.
pub(crate) fn java_spelling(text: &str) -> Option<String> {
    let (digits, exponent) = split(text);
    i32::try_from(-exponent).ok()?;
    Some(spell(text.starts_with('-'), &digits, exponent))
}

/// The digits without leading zeros, and the power of ten of the last one.
pub(crate) fn split(text: &str) -> (String, i64) {
    const EXPONENT_MAX: i64 = 1 << 60;
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let exponent = match exponent.parse::<i64>() {
        Ok(exponent) => exponent.clamp(-EXPONENT_MAX, EXPONENT_MAX),
        Err(_) if exponent.starts_with('-') => -EXPONENT_MAX,
        Err(_) => EXPONENT_MAX,
    };
    let digits = whole.chars().chain(fraction.chars());
    let digits = digits
        .skip_while(|it| matches!(it, '+' | '-' | '0'))
        .collect();
    (digits, exponent - fraction.len() as i64)
}

fn spell(is_negative: bool, digits: &str, exponent: i64) -> String {
    spell_with_zeros(is_negative, digits, exponent, 5)
}

/// Uses an exponent if the exponent is positive, or if more than `zeros_max` zeros would follow the point.
pub(crate) fn spell_with_zeros(
    is_negative: bool,
    digits: &str,
    exponent: i64,
    zeros_max: i64,
) -> String {
    let (sign, digits) = match digits {
        "" => ("", "0"),
        _ => (if is_negative { "-" } else { "" }, digits),
    };
    let whole_count = digits.len() as i64 + exponent;
    if exponent == 0 {
        [sign, digits].concat()
    } else if exponent > 0 || whole_count < -zeros_max {
        let (first, rest) = digits.split_at(1);
        let point = if rest.is_empty() { "" } else { "." };
        format!("{sign}{first}{point}{rest}E{:+}", whole_count - 1)
    } else if whole_count > 0 {
        let (whole, fraction) = digits.split_at(whole_count as usize);
        format!("{sign}{whole}.{fraction}")
    } else {
        format!("{sign}0.{}{digits}", "0".repeat(-whole_count as usize))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_ordered_exactly() {
        let rising = "-1e999999999 -10 -9.5 -1e-9 0 1e-999999999 0.1 0.11 2 10 9007199254740992 9007199254740993 1e99999999999999999999";
        let rising: Vec<_> = rising.split(' ').map(Decimal::new).collect();
        for (i, a) in rising.iter().enumerate() {
            for (j, b) in rising.iter().enumerate() {
                assert_eq!(a.compare(b), i.cmp(&j), "{a} {b}");
            }
        }
    }

    #[test]
    fn multiples_are_exact() {
        for (number, divisor, expected) in [
            ("0.3", "0.1", true),
            ("19.99", "0.01", true),
            ("-10", "2.5", true),
            ("0", "7", true),
            ("1e999999999", "1024", true),
            ("1", "1e-999999999", true),
            ("1e9", "1024", false),
            ("1e999999999", "3", false),
            ("5", "10", false),
            ("5", "0", false),
        ] {
            let actual = Decimal::new(number).is_multiple_of(&Decimal::new(divisor));
            assert_eq!(actual, expected, "{number} {divisor}");
        }
    }
}
