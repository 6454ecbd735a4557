//! Scalars in JSON. Integers of 64 bits are strings, as are bytes and numbers that are not finite.

use std::fmt::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::invalid;
use crate::SchemaError;
use crate::decimal::{self, Decimal};
use crate::json::{Json, Quoted};
use crate::protobuf::ast::Scalar;
use crate::protobuf::wire::{Raw, unzigzag, zigzag};

pub(in crate::protobuf) fn print(
    scalar: Scalar,
    raw: Raw<'_>,
    out: &mut String,
) -> Result<(), SchemaError> {
    let Raw { bits, bytes } = raw;
    let _ = match scalar {
        Scalar::Int32 | Scalar::Sfixed32 => write!(out, "{}", bits as i32),
        Scalar::Uint32 | Scalar::Fixed32 => write!(out, "{}", bits as u32),
        Scalar::Sint32 => write!(out, "{}", unzigzag((bits as u32).into())),
        Scalar::Int64 | Scalar::Sfixed64 => write!(out, "\"{}\"", bits as i64),
        Scalar::Uint64 | Scalar::Fixed64 => write!(out, "\"{bits}\""),
        Scalar::Sint64 => write!(out, "\"{}\"", unzigzag(bits)),
        Scalar::Bool => write!(out, "{}", bits != 0),
        Scalar::Float => match f32::from_bits(bits as u32) {
            number if number.is_finite() => write!(out, "{number:?}"),
            number => out.write_str(not_finite(number.into())),
        },
        Scalar::Double => match f64::from_bits(bits) {
            number if number.is_finite() => write!(out, "{number:?}"),
            number => out.write_str(not_finite(number)),
        },
        Scalar::String => write!(out, "{}", Quoted(utf8(bytes)?)),
        Scalar::Bytes => write!(out, "\"{}\"", STANDARD.encode(bytes)),
    };
    Ok(())
}

pub(super) fn utf8(bytes: &[u8]) -> Result<&str, SchemaError> {
    str::from_utf8(bytes).map_err(|_| invalid("the string is not UTF-8"))
}

fn not_finite(number: f64) -> &'static str {
    match number {
        f64::INFINITY => "\"Infinity\"",
        f64::NEG_INFINITY => "\"-Infinity\"",
        _ => "\"NaN\"",
    }
}

/// The bits of a number or a boolean.
pub(super) fn parse(scalar: Scalar, json: &Json) -> Result<u64, SchemaError> {
    let bits = match (scalar, json) {
        (Scalar::Bool, Json::Bool(value)) => Some(u64::from(*value)),
        (_, Json::Number(text) | Json::String(text)) => number(scalar, text),
        _ => None,
    };
    bits.ok_or_else(|| invalid(format!("expected a value of the type {}", scalar.name())))
}

pub(in crate::protobuf) fn number(scalar: Scalar, text: &str) -> Option<u64> {
    use Scalar::*;
    let is_special = matches!(text, "NaN" | "Infinity" | "-Infinity");
    Some(match scalar {
        Int32 | Sfixed32 => i32::try_from(integer(text)?).ok()? as u64,
        Uint32 | Fixed32 => u32::try_from(integer(text)?).ok()?.into(),
        Sint32 => zigzag(i32::try_from(integer(text)?).ok()?.into()),
        Int64 | Sfixed64 => i64::try_from(integer(text)?).ok()? as u64,
        Uint64 | Fixed64 => u64::try_from(integer(text)?).ok()?,
        Sint64 => zigzag(i64::try_from(integer(text)?).ok()?),
        Float if is_special => text.parse::<f32>().ok()?.to_bits().into(),
        Double if is_special => text.parse::<f64>().ok()?.to_bits(),
        Float => decimal::nearest_real::<f32>(text)?.to_bits().into(),
        Double => decimal::nearest_real::<f64>(text)?.to_bits(),
        Bool | String | Bytes => return None,
    })
}

/// Also accepts `1e3` and `1.0`.
fn integer(text: &str) -> Option<i128> {
    const DIGITS_MAX: usize = 20;
    text.parse().ok().or_else(|| {
        let number = decimal::is_number(text).then(|| Decimal::new(text))?;
        number.unscaled(0, DIGITS_MAX)?.parse().ok()
    })
}
