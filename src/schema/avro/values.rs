//! Properties and defaults, as they come out of Java's JSON library.

use std::cmp::Ordering;

use super::types::Members;
use crate::json::Json;

/// With each number spelled as Java prints it.
pub(super) fn respelled(value: &Json) -> Json {
    match value {
        Json::Number(text) if text == "-0" => Json::Number("0".to_owned()),
        Json::Number(text) if !is_integer(text) => {
            text.parse().map_or_else(|_| value.clone(), double)
        }
        Json::Array(items) => Json::Array(items.iter().map(respelled).collect()),
        Json::Object(members) => Json::Object(respelled_except(members, &[])),
        _ => value.clone(),
    }
}

pub(super) fn respelled_except(members: &[(String, Json)], names: &[&str]) -> Members {
    let mut kept = Vec::new();
    for (name, value) in members {
        if !names.contains(&name.as_str()) {
            kept.push((name.clone(), respelled(value)));
        }
    }
    kept
}

pub(super) fn is_integer(number: &str) -> bool {
    !number.contains(['.', 'e', 'E'])
}

/// As `Double.toString` since Java 19. What is not finite becomes a string.
pub(super) fn double(value: f64) -> Json {
    if let Some(name) = non_finite_name(value) {
        return Json::String(name.to_owned());
    }
    if value == 0.0 || (1e-3..1e7).contains(&value.abs()) {
        return Json::Number(format!("{value:?}"));
    }
    let shortest = format!("{value:E}");
    Json::Number(match shortest.contains('.') {
        true => shortest,
        false => format!("{value:.1E}"),
    })
}

pub(super) fn non_finite_name(value: f64) -> Option<&'static str> {
    match value {
        f64::INFINITY => Some("Infinity"),
        f64::NEG_INFINITY => Some("-Infinity"),
        _ => value.is_nan().then_some("NaN"),
    }
}

pub(super) fn non_finite(name: &str) -> Option<f64> {
    match name {
        "Infinity" => Some(f64::INFINITY),
        "-Infinity" => Some(f64::NEG_INFINITY),
        "NaN" => Some(f64::NAN),
        _ => None,
    }
}

/// The number in a string, as `Double.parseDouble` reads it, except for hexadecimal ones.
pub(super) fn double_in(text: &str) -> Option<f64> {
    let text = text.trim_matches(|it| it <= ' ');
    non_finite(text.strip_prefix('+').unwrap_or(text)).or_else(|| {
        let digits = text.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(text);
        let is_word = digits.contains(['n', 'N']);
        digits.parse().ok().filter(|_| !is_word)
    })
}

/// With the members of every object in order of name.
pub(super) fn sorted(value: &Json) -> Json {
    match value {
        Json::Array(items) => Json::Array(items.iter().map(sorted).collect()),
        Json::Object(members) => Json::Object(sorted_members(members)),
        _ => value.clone(),
    }
}

pub(super) fn sorted_members(members: &[(String, Json)]) -> Members {
    let mut copy = Vec::with_capacity(members.len());
    for (name, value) in members {
        copy.push((name.clone(), sorted(value)));
    }
    sort_by_name(&mut copy);
    copy
}

pub(super) fn sort_by_name(members: &mut Members) {
    members.sort_by(|a, b| java_order(&a.0, &b.0));
}

/// Java compares UTF-16, in which U+E000 to U+FFFF come last. In UTF-8 they start with 0xEE or 0xEF.
pub(super) fn java_order(a: &str, b: &str) -> Ordering {
    let rank = |byte: u8| (matches!(byte, 0xEE | 0xEF), byte);
    match a.bytes().zip(b.bytes()).find(|(a, b)| a != b) {
        Some((a, b)) => rank(a).cmp(&rank(b)),
        None => a.len().cmp(&b.len()),
    }
}
