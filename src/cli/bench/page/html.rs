//! HTML with automatic escaping: [`html!`] takes a literal, and escapes the values that it inserts.

use std::fmt;

use ringmain_base::text::printable;

#[derive(Debug, Clone, Default)]
pub struct Html(String);

impl Html {
    /// For [`html!`] only.
    pub(crate) fn from_escaped(markup: String) -> Self {
        Self(markup)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Like `format!` with positional arguments. Attribute values in the literal must be quoted.
macro_rules! html {
    ($markup:literal $(, $part:expr)* $(,)?) => {
        // `concat!` prevents the literal from capturing a variable, which would not be escaped.
        $crate::bench::page::html::Html::from_escaped(format!(
            concat!($markup) $(, $crate::bench::page::html::Part::markup(&$part))*
        ))
    };
}
pub(in crate::bench) use html;

/// Renders text in which pairs of backticks mark code, as in terminal output.
pub(crate) fn prose(text: &str) -> Html {
    let parts: Vec<&str> = text.split('`').collect();
    let marked = parts.chunks(2).enumerate().map(|(at, pair)| match pair {
        [plain, code] if 2 * at + 2 < parts.len() => html!("{}<code>{}</code>", plain, code),
        _ => Html(pair.join("`").markup()),
    });
    marked.collect()
}

/// What [`html!`] can insert.
pub trait Part {
    fn markup(&self) -> String;
}

impl Part for Html {
    fn markup(&self) -> String {
        self.0.clone()
    }
}

impl Part for str {
    fn markup(&self) -> String {
        let entities = [
            ('&', "&amp;"),
            ('<', "&lt;"),
            ('>', "&gt;"),
            ('"', "&quot;"),
            ('\'', "&#39;"),
        ];
        let escape =
            |text: String, (character, entity): (char, &str)| text.replace(character, entity);
        entities.into_iter().fold(printable(self), escape)
    }
}

impl Part for String {
    fn markup(&self) -> String {
        self.as_str().markup()
    }
}

/// A coordinate.
impl Part for f64 {
    fn markup(&self) -> String {
        format!("{self:.2}")
    }
}

impl<T: Part> Part for Option<T> {
    fn markup(&self) -> String {
        self.as_ref().map_or_else(String::new, T::markup)
    }
}

impl<T: Part + ?Sized> Part for &T {
    fn markup(&self) -> String {
        T::markup(self)
    }
}

impl FromIterator<Html> for Html {
    fn from_iter<I: IntoIterator<Item = Html>>(parts: I) -> Self {
        Self(parts.into_iter().map(|part| part.0).collect())
    }
}

impl fmt::Display for Html {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn text_is_escaped_once_and_markup_is_kept() {
        let inner = html!("<b title='{}'>{}</b>", "'\" x=", "<i>&amp;\u{1b}\u{202e}");
        assert_eq!(
            html!("<p>{}</p>", inner).to_string(),
            r"<p><b title='&#39;&quot; x='>&lt;i&gt;&amp;amp;\u{1b}\u{202e}</b></p>"
        );
    }

    #[test]
    fn only_pairs_of_backticks_become_code() {
        for (text, expected) in [
            ("Run `a <b>`.", "Run <code>a &lt;b&gt;</code>."),
            ("`a` and `<", "<code>a</code> and `&lt;"),
        ] {
            assert_eq!(super::prose(text).to_string(), expected);
        }
    }
}
