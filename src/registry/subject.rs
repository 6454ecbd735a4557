//! Names of subjects. `:.name:subject` is in the context `.name`, and a plain name in the default context, `.`.
//!
//! A name without a subject stands for its whole context, so the empty name is the default context.

use ringmain_base::text::shortened;

use crate::RegistryError;

pub(crate) const DEFAULT_CONTEXT: &str = ".";
/// Its config and mode apply to all contexts.
pub(crate) const GLOBAL_SCOPE: &str = ":.__GLOBAL:";
/// Begins a prefix that matches in every context.
pub(crate) const ANY_CONTEXT: &str = ":*:";
const SUBJECT_BYTES_MAX: usize = 1024;

/// The context and the name within it.
pub(crate) fn split(subject: &str) -> (&str, &str) {
    match subject.strip_prefix(':').filter(|it| it.starts_with('.')) {
        Some(rest) => rest.split_once(':').unwrap_or((rest, "")),
        None => (DEFAULT_CONTEXT, subject),
    }
}

pub fn context_of(subject: &str) -> &str {
    split(subject).0
}

pub(crate) fn join(context: &str, name: &str) -> String {
    match context {
        // Without an explicit context, such a name would be parsed as belonging to another context.
        DEFAULT_CONTEXT if !name.starts_with(":.") => name.to_owned(),
        _ => format!(":{context}:{name}"),
    }
}

/// The one spelling under which a subject is stored. A subject that names no context is in `context`.
pub fn qualified(context: &str, subject: &str) -> String {
    match subject.starts_with(":.") {
        true => {
            let (context, name) = split(subject);
            join(context, name)
        }
        false => join(context, subject),
    }
}

pub(crate) fn normalized(subject: &str) -> String {
    qualified(DEFAULT_CONTEXT, subject)
}

pub fn is_context(scope: &str) -> bool {
    split(scope).1.is_empty()
}

/// Whether `scope` is this subject or a context that has it.
pub(crate) fn is_in_scope(subject: &str, scope: &str) -> bool {
    scope == subject
        || scope == GLOBAL_SCOPE
        || is_context(scope) && context_of(scope) == context_of(subject)
}

/// The scopes whose config and mode a subject inherits, its own first.
pub(crate) fn scopes(subject: &str) -> [String; 3] {
    let context = join(context_of(subject), "");
    [subject.to_owned(), context, GLOBAL_SCOPE.to_owned()]
}

pub(crate) fn has_prefix(subject: &str, prefix: &str) -> bool {
    let (context, name) = split(subject);
    match prefix.strip_prefix(ANY_CONTEXT) {
        Some(prefix) => name.starts_with(prefix),
        None => context == context_of(prefix) && name.starts_with(split(prefix).1),
    }
}

/// The topic whose ACLs apply.
pub fn topic_of(subject: &str) -> &str {
    let name = split(subject).1;
    let topic = name.strip_suffix("-value").or(name.strip_suffix("-key"));
    topic.filter(|it| !it.is_empty()).unwrap_or(name)
}

/// Validates a subject or context that is about to get a config or a mode.
pub(crate) fn check_scope(scope: &str) -> Result<(), RegistryError> {
    let is_reserved =
        matches!(split(scope).1, "__GLOBAL" | "__EMPTY") || scope.starts_with(ANY_CONTEXT);
    match is_reserved || scope.len() > SUBJECT_BYTES_MAX || scope.contains(char::is_control) {
        true => Err(invalid(scope)),
        false => Ok(()),
    }
}

/// Validates a subject that is about to get a version.
pub fn check_subject(subject: &str) -> Result<(), RegistryError> {
    match is_context(subject) || subject.starts_with(GLOBAL_SCOPE) {
        true => Err(invalid(subject)),
        false => check_scope(subject),
    }
}

fn invalid(subject: &str) -> RegistryError {
    let subject = shortened(subject);
    RegistryError::new(
        42208,
        format!(
            "The specified subject '{subject}' is not valid. Use 1 to {SUBJECT_BYTES_MAX} bytes without control characters, and not __GLOBAL or __EMPTY"
        ),
    )
}
