//! The `search`, `offset` and `limit` parameters of lists.

use serde::Serialize;

use crate::console::ApiError;

pub(super) const LIMIT_DEFAULT: usize = 50;
pub(super) const LIMIT_MAX: usize = 500;

#[derive(Debug, Serialize)]
pub(super) struct Page<T> {
    pub total: usize,
    pub items: Vec<T>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Window {
    offset: usize,
    limit: usize,
}

impl Window {
    pub fn new(offset: usize, limit: usize) -> Result<Self, ApiError> {
        Ok(Self {
            offset,
            limit: check_limit(limit)?,
        })
    }

    pub fn cut<T>(self, all: Vec<T>) -> Page<T> {
        Page {
            total: all.len(),
            items: all.into_iter().skip(self.offset).take(self.limit).collect(),
        }
    }
}

pub(super) fn check_limit(limit: usize) -> Result<usize, ApiError> {
    match limit {
        1..=LIMIT_MAX => Ok(limit),
        _ => Err(ApiError::bad_request(format!(
            "give a `limit` from 1 to {LIMIT_MAX}"
        ))),
    }
}

/// Whether a name contains `search`, in any case.
pub(super) fn matcher(search: &str) -> impl Fn(&str) -> bool + use<> {
    let search = search.to_lowercase();
    move |name| search.is_empty() || name.to_lowercase().contains(&search)
}
