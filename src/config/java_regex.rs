//! Regular expressions in settings, in the dialect of `java.util.regex`.
//!
//! A pattern is rewritten for `fancy-regex`, which runs it. The rewritten pattern spells out every literal, class and
//! flag, because the same text often means something else there: `\w` and `(?i)` cover only ASCII in Java, and a
//! principal must not depend on such a difference.

#[cfg(test)]
mod tests;

use std::ops::Range;

use fancy_regex::{Regex, RegexBuilder};

/// The backtracking limit of one search. Only patterns with lookaround, back references or atomic groups backtrack.
const BACKTRACKS_MAX: usize = 200_000;
/// The library's default.
const COMPILED_BYTES_MAX: usize = 10 << 20;
const CLASS_DEPTH_MAX: usize = 32;
const VERTICAL_SPACE: &str = r"\x{a}-\x{d}\x{85}\x{2028}\x{2029}";
const HORIZONTAL_SPACE: &str =
    r"\x{9}\x{20}\x{a0}\x{1680}\x{180e}\x{2000}-\x{200a}\x{202f}\x{205f}\x{3000}";

pub struct JavaRegex {
    /// Anchored at both ends.
    whole: Regex,
    anywhere: Regex,
    /// The names of groups 1 and up.
    group_names: Vec<Option<String>>,
}

/// The search hit the backtracking limit, so whether the pattern matches is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooSlow;

/// The position of the match, then that of each group.
type Groups = Vec<Option<Range<usize>>>;

impl JavaRegex {
    /// The error completes a sentence about the pattern.
    pub fn new(pattern: &str) -> Result<Self, String> {
        Self::with_size_limit(pattern, COMPILED_BYTES_MAX)
    }

    /// `bytes_max` bounds each automaton of the pattern.
    pub(crate) fn with_size_limit(pattern: &str, bytes_max: usize) -> Result<Self, String> {
        let mut translator = Translator {
            rest: &without_quotes(pattern),
            flags: Flags::default(),
            outer_flags: Vec::new(),
            group_names: Vec::new(),
        };
        let source = translator.pattern()?;
        let compile = |source: &str| {
            let compiled = RegexBuilder::new(source)
                .backtrack_limit(BACKTRACKS_MAX)
                .delegate_size_limit(bytes_max)
                .build();
            compiled.map_err(|error| match error {
                // Omit the error's position, which refers to the rewritten pattern.
                fancy_regex::Error::ParseError(_, error) => format!("is invalid: {error}"),
                error => format!("is invalid or not supported: {error}"),
            })
        };
        Ok(Self {
            anywhere: compile(&source)?,
            whole: compile(&format!(r"\A(?:{source})\z"))?,
            group_names: translator.group_names,
        })
    }

    /// Whether all of the text matches.
    pub fn matches(&self, text: &str) -> Result<bool, TooSlow> {
        self.whole.is_match(text).map_err(|_| TooSlow)
    }

    /// The first match at or after `from`.
    pub fn find(&self, text: &str, from: usize) -> Result<Option<Groups>, TooSlow> {
        let found = self
            .anywhere
            .captures_from_pos(text, from)
            .map_err(|_| TooSlow)?;
        Ok(found.map(|groups| {
            (0..=self.group_count())
                .map(|it| Some(groups.get(it)?.range()))
                .collect()
        }))
    }

    pub fn group_count(&self) -> usize {
        self.group_names.len()
    }

    pub fn group_named(&self, name: &str) -> Option<usize> {
        group_named(&self.group_names, name)
    }
}

fn group_named(names: &[Option<String>], name: &str) -> Option<usize> {
    Some(names.iter().position(|it| it.as_deref() == Some(name))? + 1)
}

/// Replaces `\Q..\E` by escapes. Java does this first too, so that it works inside a class.
fn without_quotes(pattern: &str) -> String {
    let (mut plain, mut characters) = (String::new(), pattern.chars());
    while let Some(character) = characters.next() {
        match (character, characters.as_str().strip_prefix('Q')) {
            ('\\', Some(quoted)) => {
                let (quoted, rest) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
                plain.extend(quoted.chars().map(escaped));
                characters = rest.chars();
            }
            ('\\', None) => plain.extend(['\\'].into_iter().chain(characters.next())),
            _ => plain.push(character),
        }
    }
    plain
}

fn escaped(character: char) -> String {
    format!(r"\x{{{:x}}}", u32::from(character))
}

#[derive(Clone, Copy, Default)]
struct Flags {
    ignores_case: bool,
    unicode_case: bool,
    unicode_classes: bool,
    dot_all: bool,
    multiline: bool,
    unix_lines: bool,
    comments: bool,
}

/// What an escape stands for, other than an assertion or a back reference.
enum Item {
    Character(char),
    /// With its brackets.
    Class(String),
}

struct Translator<'a> {
    rest: &'a str,
    flags: Flags,
    /// The flags to restore when each open group closes.
    outer_flags: Vec<Flags>,
    group_names: Vec<Option<String>>,
}

impl<'a> Translator<'a> {
    fn pattern(&mut self) -> Result<String, String> {
        let mut source = String::new();
        while let Some(character) = self.next_token() {
            source += &match character {
                '\\' => self.escape_outside_class()?,
                '[' => {
                    let class = self.class(CLASS_DEPTH_MAX)?;
                    self.with_unicode_case(class)
                }
                '(' => self.open_group()?,
                ')' => {
                    self.flags = self.outer_flags.pop().ok_or("has a `)` without a `(`")?;
                    ")".to_owned()
                }
                '{' => {
                    let is_count = |it: &&str| {
                        it.starts_with(|c: char| c.is_ascii_digit())
                            && it.trim_matches(|c: char| c.is_ascii_digit()).len() <= ",".len()
                            && it.chars().all(|c| c.is_ascii_digit() || c == ',')
                    };
                    let count = self.until('}').filter(is_count);
                    format!(
                        "{{{}}}",
                        count.ok_or("has a `{` that starts no repetition; write `\\{`")?
                    )
                }
                '.' if self.flags.dot_all => "(?s:.)".to_owned(),
                '.' if self.flags.unix_lines => r"[^\n]".to_owned(),
                '.' => r"[^\n\r\x{85}\x{2028}\x{2029}]".to_owned(),
                '^' | '$' if self.flags.multiline => format!("(?m:{character})"),
                '^' | '$' | '|' | '*' | '+' | '?' => character.to_string(),
                _ => self.literal(character),
            };
        }
        match self.outer_flags.is_empty() {
            true => Ok(source),
            false => Err("has a `(` without a `)`".to_owned()),
        }
    }

    /// After `(`. Groups lose their names, because the library does not mix names with numbered references.
    fn open_group(&mut self) -> Result<String, String> {
        self.outer_flags.push(self.flags);
        if !self.eat("?") {
            self.group_names.push(None);
            return Ok("(".to_owned());
        }
        if let Some(kind) = ["=", "!", ">", "<=", "<!"]
            .into_iter()
            .find(|it| self.eat(it))
        {
            return Ok(format!("(?{kind}"));
        }
        if self.eat("<") || self.eat("P<") {
            let is_new = |it: &&str| !it.is_empty() && group_named(&self.group_names, it).is_none();
            let name = self.rest.split_once('>').filter(|(name, _)| is_new(name));
            let (name, rest) = name.ok_or("has a group whose name is missing or used twice")?;
            self.rest = rest;
            self.group_names.push(Some(name.to_owned()));
            return Ok("(".to_owned());
        }
        let mut is_on = true;
        loop {
            match self.next() {
                Some('-') => is_on = false,
                Some('i') => self.flags.ignores_case = is_on,
                Some('u') => self.flags.unicode_case = is_on,
                Some('U') => (self.flags.unicode_classes, self.flags.unicode_case) = (is_on, is_on),
                Some('s') => self.flags.dot_all = is_on,
                Some('m') => self.flags.multiline = is_on,
                Some('d') => self.flags.unix_lines = is_on,
                Some('x') => self.flags.comments = is_on,
                Some(':') => return Ok("(?:".to_owned()),
                Some(')') => {
                    self.outer_flags.pop();
                    return Ok(String::new());
                }
                _ => {
                    return Err(
                        "has a `(?` with a flag other than i, u, U, s, m, d and x".to_owned()
                    );
                }
            }
        }
    }

    /// After `[`.
    fn class(&mut self, depth: usize) -> Result<String, String> {
        let depth = depth.checked_sub(1).ok_or("has too many nested classes")?;
        let mut class = if self.eat("^") { "[^" } else { "[" }.to_owned();
        let start = class.len();
        loop {
            class += &match self.next_token().ok_or("has a `[` without a `]`")? {
                ']' if class.len() > start => return Ok(class + "]"),
                '[' => self.class(depth)?,
                '&' if self.eat("&") => "&&".to_owned(),
                character => match self.item(character)? {
                    // A `-` after a class is literal, as in `[\w-.]`.
                    Item::Class(inner) => inner,
                    Item::Character(first) => self.range_from(first)?,
                },
            };
        }
    }

    fn range_from(&mut self, first: char) -> Result<String, String> {
        if self.rest.starts_with("-]") || self.rest.starts_with("-[") || !self.eat("-") {
            return Ok(self.range(first, first));
        }
        let last = self.next_token().ok_or("has a `[` without a `]`")?;
        match self.item(last)? {
            Item::Character(last) if first <= last => Ok(self.range(first, last)),
            _ => Err("has an invalid range in a class; write `\\-` for a hyphen".to_owned()),
        }
    }

    /// For the inside of a class. It adds the other case of ASCII letters, if case is ignored.
    fn range(&self, first: char, last: char) -> String {
        let mut range = format!("{}-{}", escaped(first), escaped(last));
        if self.flags.ignores_case {
            let letters = ('a'..='z').zip('A'..='Z');
            let has = |it| (first..=last).contains(&it);
            range.extend(
                letters
                    .filter(|it| has(it.0) != has(it.1))
                    .flat_map(<[char; 2]>::from),
            );
        }
        range
    }

    fn literal(&self, character: char) -> String {
        match self.flags.ignores_case {
            true => self.with_unicode_case(format!("[{}]", self.range(character, character))),
            false => escaped(character),
        }
    }

    fn with_unicode_case(&self, source: String) -> String {
        match self.flags.ignores_case && self.flags.unicode_case {
            true => format!("(?i:{source})"),
            false => source,
        }
    }

    /// After `\`.
    fn escape_outside_class(&mut self) -> Result<String, String> {
        let before = self.rest;
        let word = self.class_escape('w').unwrap_or_default();
        let group = match self.next() {
            Some(anchor @ ('A' | 'z' | 'G')) => return Ok(format!(r"\{anchor}")),
            Some('Z') => return Ok(r"(?=(?:\r\n|[\n\r\x{85}\x{2028}\x{2029}])?\z)".to_owned()),
            Some('R') => return Ok(format!(r"(?:\r\n|[{VERTICAL_SPACE}])")),
            Some('b') => {
                return Ok(format!(
                    "(?:(?<=[{word}])(?![{word}])|(?<![{word}])(?=[{word}]))"
                ));
            }
            Some('B') => {
                return Ok(format!(
                    "(?:(?<=[{word}])(?=[{word}])|(?<![{word}])(?![{word}]))"
                ));
            }
            Some('k') if self.eat("<") => {
                let group = self
                    .until('>')
                    .and_then(|it| group_named(&self.group_names, it));
                group.ok_or("has a `\\k` that names no earlier group")?
            }
            Some(first @ '1'..='9') => {
                let mut group = first as usize - '0' as usize;
                while let Some(digit) = self.rest.chars().next().and_then(|it| it.to_digit(10))
                    && group * 10 + digit as usize <= self.group_names.len()
                {
                    group = group * 10 + digit as usize;
                    self.next();
                }
                group
            }
            _ => {
                self.rest = before;
                return Ok(match self.item('\\')? {
                    Item::Character(character) => self.literal(character),
                    Item::Class(class) => class,
                });
            }
        };
        let flag = if self.flags.ignores_case { "i" } else { "" };
        Ok(format!(r"(?{flag}:\{group})"))
    }

    /// The character, or the escape that it starts.
    fn item(&mut self, character: char) -> Result<Item, String> {
        if character != '\\' {
            return Ok(Item::Character(character));
        }
        let letter = self.next().ok_or("ends with a `\\`")?;
        let class = match letter {
            'p' | 'P' => Some(self.property()?),
            _ => self
                .class_escape(letter.to_ascii_lowercase())
                .map(str::to_owned),
        };
        if let Some(class) = class {
            let negation = if letter.is_ascii_uppercase() { "^" } else { "" };
            return Ok(Item::Class(format!("[{negation}{class}]")));
        }
        let code = match letter {
            't' => Some(0x09),
            'n' => Some(0x0a),
            'f' => Some(0x0c),
            'r' => Some(0x0d),
            'a' => Some(0x07),
            'e' => Some(0x1b),
            'c' => self.next().map(|it| u32::from(it) ^ 0x40),
            '0' => {
                let length_max = if self.rest.starts_with(['0', '1', '2', '3']) {
                    3
                } else {
                    2
                };
                let digits = self
                    .rest
                    .chars()
                    .take(length_max)
                    .take_while(|it| it.is_digit(8));
                self.number(digits.count(), 8)
            }
            'x' if self.eat("{") => self
                .until('}')
                .and_then(|it| u32::from_str_radix(it, 16).ok()),
            'x' => self.number(2, 16),
            'u' => match self.number(4, 16) {
                Some(high @ 0xd800..0xdc00) if self.eat(r"\u") => (self.number(4, 16))
                    .filter(|low| (0xdc00..0xe000).contains(low))
                    .map(|low| 0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00)),
                code => code,
            },
            _ if letter.is_ascii_alphanumeric() => None,
            _ => Some(letter.into()),
        };
        let character = code.and_then(char::from_u32).map(Item::Character);
        character
            .ok_or_else(|| format!("has an escape `\\{letter}` that is invalid or not supported"))
    }

    /// The inside of the class that a lower-case escape stands for.
    fn class_escape(&self, letter: char) -> Option<&'static str> {
        Some(match (letter, self.flags.unicode_classes) {
            ('d', false) => "0-9",
            ('d', true) => r"\p{Nd}",
            ('s', false) => r"\x{9}-\x{d}\x{20}",
            ('s', true) => r"\p{White_Space}",
            ('w', false) => "0-9A-Za-z_",
            ('w', true) => r"\w",
            ('h', _) => HORIZONTAL_SPACE,
            ('v', _) => VERTICAL_SPACE,
            _ => return None,
        })
    }

    /// After `\p`. The inside of a class.
    fn property(&mut self) -> Result<String, String> {
        let name = match self.eat("{") {
            true => self.until('}').map(str::to_owned),
            false => self.next().map(String::from),
        };
        let name = name.ok_or("has a `\\p` without a name")?;
        let (is_unicode, ignores_case) = (self.flags.unicode_classes, self.flags.ignores_case);
        let class = match (&*name, is_unicode) {
            ("Lower" | "Upper", false) if ignores_case => "A-Za-z",
            ("Lower", false) => "a-z",
            ("Upper", false) => "A-Z",
            ("Alpha", false) => "A-Za-z",
            ("Digit", false) => "0-9",
            ("Alnum", false) => "0-9A-Za-z",
            ("XDigit", false) => "0-9A-Fa-f",
            ("Punct", false) => r"\x{21}-\x{2f}\x{3a}-\x{40}\x{5b}-\x{60}\x{7b}-\x{7e}",
            ("Graph", false) => r"\x{21}-\x{7e}",
            ("Print", false) => r"\x{20}-\x{7e}",
            ("Blank", false) => r"\x{9}\x{20}",
            ("Cntrl", false) => r"\x{0}-\x{1f}\x{7f}",
            ("Space", false) => r"\x{9}-\x{d}\x{20}",
            ("Ll" | "Lu" | "Lt", _) if ignores_case => r"\p{LC}",
            ("javaLowerCase", _) => r"\p{Lowercase}",
            ("javaUpperCase", _) => r"\p{Uppercase}",
            ("javaLetter", _) => r"\p{L}",
            ("javaDigit", _) => r"\p{Nd}",
            ("javaLetterOrDigit", _) => r"\p{L}\p{Nd}",
            _ => {
                let class = format!(r"\p{{{}}}", name.strip_prefix("Is").unwrap_or(&name));
                return match Regex::new(&class) {
                    Ok(_) => Ok(class),
                    Err(_) => Err(format!(
                        "has `\\p{{{name}}}`, which is not supported; use a Unicode category, script or binary property"
                    )),
                };
            }
        };
        Ok(class.to_owned())
    }

    fn number(&mut self, length: usize, radix: u32) -> Option<u32> {
        let (digits, rest) = self.rest.split_at_checked(length)?;
        self.rest = rest;
        u32::from_str_radix(digits, radix).ok()
    }

    /// Returns the next character, skipping comments and ignored white space.
    fn next_token(&mut self) -> Option<char> {
        loop {
            match self.next()? {
                ' ' | '\t'..='\r' if self.flags.comments => {}
                '#' if self.flags.comments => {
                    self.rest = self.rest.split_once('\n').map_or("", |it| it.1)
                }
                character => return Some(character),
            }
        }
    }

    fn next(&mut self) -> Option<char> {
        let character = self.rest.chars().next()?;
        self.rest = &self.rest[character.len_utf8()..];
        Some(character)
    }

    fn eat(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// Consumes `end` too.
    fn until(&mut self, end: char) -> Option<&'a str> {
        let (text, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(text)
    }
}
