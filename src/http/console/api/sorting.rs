//! The `sort` parameter of lists: the name of a field, after `-` for descending order.

use std::cmp::Ordering;

use crate::console::ApiError;
use ringmain_base::compact::SortCompact;

/// What an item is sorted by.
#[derive(Debug, Clone, Copy)]
pub(super) enum Key<'a> {
    Number(f64),
    Text(&'a str),
    Ids(&'a [i32]),
    /// Last in both directions.
    Unknown,
}

impl Key<'_> {
    pub fn count(count: usize) -> Self {
        Self::Number(count as f64)
    }

    pub fn optional(number: Option<i64>) -> Self {
        number.map_or(Self::Unknown, |it| Self::Number(it as f64))
    }
}

/// A valid value of `sort`, and the function that reads that field.
pub(super) type Field<T> = (&'static str, fn(&T) -> Key<'_>);

pub(super) struct Order<T> {
    key: fn(&T) -> Key<'_>,
    is_descending: bool,
}

impl<T> Order<T> {
    pub fn parse(text: &str, fields: &[Field<T>]) -> Result<Self, ApiError> {
        let name = text.strip_prefix('-').unwrap_or(text);
        let Some((_, key)) = fields.iter().find(|it| it.0 == name) else {
            let names: Vec<&str> = fields.iter().map(|it| it.0).collect();
            return Err(ApiError::bad_request(format!(
                "give one of {} as `sort`, after `-` for descending order",
                names.join(", ")
            )));
        };
        Ok(Self {
            key: *key,
            is_descending: name != text,
        })
    }

    /// Equal items keep their order.
    pub fn sort(&self, items: &mut [T]) {
        items.sort_compact_by(|a, b| compare((self.key)(a), (self.key)(b), self.is_descending));
    }
}

fn compare(a: Key<'_>, b: Key<'_>, is_descending: bool) -> Ordering {
    let ascending = match (a, b) {
        (Key::Number(a), Key::Number(b)) => a.total_cmp(&b),
        (Key::Text(a), Key::Text(b)) => a.cmp(b),
        (Key::Ids(a), Key::Ids(b)) => a.cmp(b),
        _ => return matches!(a, Key::Unknown).cmp(&matches!(b, Key::Unknown)),
    };
    match is_descending {
        true => ascending.reverse(),
        false => ascending,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_values_come_last_and_ties_keep_their_order() {
        let fields: &[Field<(char, Option<i64>)>] = &[("lag", |it| Key::optional(it.1))];
        for (text, expected) in [("lag", "cbda"), ("-lag", "bdca")] {
            let mut items = [
                ('a', None),
                ('b', Some(10)),
                ('c', Some(9)),
                ('d', Some(10)),
            ];
            Order::parse(text, fields).unwrap().sort(&mut items);
            assert_eq!(String::from_iter(items.map(|it| it.0)), expected);
        }
        for text in ["", "-", "--lag", "size"] {
            assert!(Order::parse(text, fields).is_err(), "{text}");
        }
    }
}
