//! What `normalize=true` does to properties and defaults. It also sorts aliases, drops the empty doc of a type, and turns an
//! `error` into a `record`.

use super::types::{Field, Kind, Members, Shape, Type, TypeId, Types};
use super::values::{self, is_integer};
use crate::json::Json;

/// Sorted by name, after those of a valid logical type.
pub(super) fn properties(it: &Type) -> Members {
    let leading = logical_type_keys(it);
    let (mut first, rest): (Members, Members) = values::sorted_members(&it.properties)
        .into_iter()
        .partition(|(name, _)| leading.contains(&name.as_str()));
    first.extend(rest);
    first
}

fn logical_type_keys(it: &Type) -> &'static [&'static str] {
    let size = match it.shape {
        Shape::Fixed(size) => Some(size),
        _ => None,
    };
    let is_valid = match property(it, "logicalType").and_then(Json::as_str) {
        Some("decimal") => return decimal_keys(it, size),
        Some("big-decimal") => it.kind == Kind::Bytes,
        Some("uuid") => it.kind == Kind::String || size == Some(16),
        Some("duration") => size == Some(12),
        Some("date" | "time-millis") => it.kind == Kind::Int,
        Some("time-micros") => it.kind == Kind::Long,
        Some(name) => {
            let name = name.strip_prefix("local-").unwrap_or(name);
            it.kind == Kind::Long
                && matches!(
                    name,
                    "timestamp-millis" | "timestamp-micros" | "timestamp-nanos"
                )
        }
        None => false,
    };
    if is_valid { &["logicalType"] } else { &[] }
}

fn decimal_keys(it: &Type, size: Option<usize>) -> &'static [&'static str] {
    let integer = |value: &Json| match value {
        Json::Number(text) => text.parse::<i32>().ok(),
        _ => None,
    };
    let digits_max = match size {
        Some(size) => (std::f64::consts::LOG10_2 * (8.0 * size as f64 - 1.0)) as i32,
        None if it.kind == Kind::Bytes => i32::MAX,
        None => 0,
    };
    let precision = property(it, "precision")
        .and_then(integer)
        .filter(|it| (1..=digits_max).contains(it));
    match (precision, property(it, "scale").map_or(Some(0), integer)) {
        (Some(_), Some(0)) => &["logicalType", "precision"],
        (Some(precision), Some(scale)) if (1..=precision).contains(&scale) => {
            &["logicalType", "precision", "scale"]
        }
        _ => &[],
    }
}

fn property<'a>(it: &'a Type, name: &str) -> Option<&'a Json> {
    it.properties.iter().find(|it| it.0 == name).map(|it| &it.1)
}

/// The default as a value of the field's type, such as 1.0 for 1. `None` also for a number or a string that does not suit it.
pub(super) fn default(types: &Types, field: &Field) -> Option<Json> {
    let value = field.default.as_ref()?;
    let is_real = Kind::REALS.contains(&types[field.type_id].kind);
    match value.as_str().and_then(values::non_finite) {
        Some(_) if is_real => Some(value.clone()),
        _ => converted(types, value, field.type_id),
    }
}

/// It recurses no deeper than the JSON, whose depth is limited.
fn converted(types: &Types, value: &Json, id: TypeId) -> Option<Json> {
    let it = match &types[id].shape {
        Shape::Union(_) if *value == Json::Null => return Some(Json::Null),
        Shape::Union(union) => &types[union.first_of(kinds_for(value))?],
        _ => &types[id],
    };
    let part = |value, id: Option<TypeId>| {
        id.and_then(|id| converted(types, value, id))
            .unwrap_or_else(|| values::sorted(value))
    };
    Some(match (value, &it.shape) {
        (Json::Number(_) | Json::String(_), _) => return scalar(value, it.kind),
        (Json::Array(items), Shape::Items(id)) => {
            Json::Array(items.iter().map(|it| part(it, Some(*id))).collect())
        }
        (Json::Object(members), shape) => {
            let mut copy = Vec::new();
            for (name, value) in members {
                let id = match shape {
                    Shape::Items(id) if it.kind == Kind::Map => Some(*id),
                    Shape::Record(record) => record.field(name).map(|it| it.type_id),
                    _ => None,
                };
                copy.push((name.clone(), part(value, id)));
            }
            values::sort_by_name(&mut copy);
            Json::Object(copy)
        }
        _ => values::sorted(value),
    })
}

/// The kinds to which Java converts `value`. Java accepts a boolean or an object for any kind but null.
fn kinds_for(value: &Json) -> &'static [Kind] {
    use Kind::*;
    match value {
        Json::Number(text) if !is_integer(text) => Kind::REALS,
        Json::Number(text) if text.parse::<i64>().is_err() => &[],
        Json::Number(_) => Kind::NUMBERS,
        Json::String(_) => Kind::TEXTS,
        Json::Array(_) => &[Array],
        _ => &[
            Boolean, Int, Long, Float, Double, Bytes, String, Array, Map, Record, Enum, Fixed,
        ],
    }
}

fn scalar(value: &Json, kind: Kind) -> Option<Json> {
    if !kinds_for(value).contains(&kind) {
        return None;
    }
    Some(match (value, kind) {
        (Json::Number(text), Kind::Double) => values::double(text.parse().ok()?),
        (Json::Number(text), Kind::Float) => {
            let float = text.parse::<f64>().ok()? as f32;
            values::double(format!("{float:e}").parse().ok()?)
        }
        (Json::String(text), Kind::Bytes | Kind::Fixed) => {
            Json::String(text.replace(|it| it > '\u{FF}', "?"))
        }
        _ => value.clone(),
    })
}
