use proptest::prelude::*;

use super::*;

/// A pattern, a name that it matches and one that it does not, according to RE2/J 1.8.
const MATCHES: &[(&str, &str, &str)] = &[
    (r"\w{1,32}", "a_1", "é"),
    (r"\d\D", "1٣", "٣a"),
    (r"\s", "\x0c", "\x0b"),
    (r"a\b.", "aé", "ab"),
    (r"a|ab", "ab", "abb"),
    (r"a+?", "aaa", ""),
    (r"\Qa.\E+", "a..", "a.a."),
    (r"\Qa)", "a)", "a"),
    (r"a{,2}", "a{,2}", "aa"),
    (r"a{01}", "a{01}", "a"),
    (r"a{1, 2}", "a{1, 2}", "a"),
    (r"{a}", "{a}", "a"),
    (r"[a&&b]", "&", "c"),
    (r"[a[b]]", "[]", "a"),
    (r"[]a-]+", "]-", "b"),
    (r"[\w-.]+", "a-.", ","),
    (r"[[:^alpha:]]", "1", "a"),
    (r"\<a\>\_", "<a>_", "a_"),
    (r"\141\x62\x{63}\0", "abc\0", "abc"),
    (r"\x{d800}|a", "a", "\u{fffd}"),
    (r"(?i)\x{212a}", "k", "x"),
    (r"(?i)[^k]", "x", "K"),
    (r"(a(?i)b|c)d", "Cd", "CD"),
    (r"a(?i)*(?)", "aa", "A"),
    (r"(?P<1>a)(?<b>b)", "ab", "a"),
    (r"(?m)a$\n^b", "a\nb", "ab"),
    (r"(?s:.).", "\n\r", "\n\n"),
    (r"\pL\p{^Greek}\P{^Lu}", "éaB", "aαB"),
    (r".{0,1000}", "a", "\n"),
];

/// RE2/J 1.8 refuses these.
const REFUSED: &[&str] = &[
    r"a)(b",
    r"(",
    r"[]",
    r"*",
    r"a**",
    r"a++",
    r"a{2}{3}",
    r"{*",
    r"a{1001}",
    r"a{2,1}",
    r"(?x)a",
    r"(?u)a",
    r"(?i-)a",
    r"(?=a)",
    r"(?<!a)b",
    r"(?<a>)(?<a>)",
    r"(a)\1",
    r"\u0061",
    r"\x{110000}",
    r"\x+1",
    r"\Z",
    r"\E",
    r"\C",
    r"\",
    r"\p{Letter}",
    r"\p{greek}",
    r"[[:none:]]",
    r"[\Qa\E]",
    r"[b-a]",
    r"[a-\d]",
];

fn is_match(pattern: &str, subject: Subject, name: &str) -> Result<bool, PatternError> {
    Pattern::compile(pattern, subject)?.is_match(name)
}

#[test]
fn patterns_match_what_they_match_in_re2j() {
    for (pattern, matching, other) in MATCHES {
        for (name, expected) in [(matching, true), (other, false)] {
            let as_topic = name.is_ascii().then_some(Subject::TopicName);
            for subject in as_topic.into_iter().chain([Subject::AnyString]) {
                assert_eq!(
                    is_match(pattern, subject, name),
                    Ok(expected),
                    "{pattern} on {name:?}"
                );
            }
        }
    }
}

#[test]
fn what_re2j_refuses_is_a_syntax_error() {
    for pattern in REFUSED {
        let error = Pattern::parse_error(pattern, Subject::TopicName);
        assert!(matches!(error, Some(PatternError::Syntax(_))), "{pattern}");
    }
}

#[test]
fn large_patterns_fit_topic_names() {
    let longest = "a".repeat(249);
    let names: Vec<String> = (0..2500).map(|it| format!("topic-{it}")).collect();
    let rows = [
        (r"\pL{249}".to_owned(), true),
        (r"\pL{1,248}".to_owned(), false),
        (r"(\w{1,1000}){1,1000}".to_owned(), true),
        ("(a{1000}){1000}".to_owned(), false),
        (format!("(?i){}|A+", names.join("|")), true),
        (format!("{}a+{}", "(".repeat(5000), ")".repeat(5000)), true),
        (format!("{}a{}", "(".repeat(250), ")+".repeat(250)), true),
    ];
    for (pattern, expected) in rows {
        assert_eq!(
            is_match(&pattern, Subject::TopicName, &longest),
            Ok(expected),
            "{pattern:.40}"
        );
    }
}

#[test]
fn patterns_beyond_the_limits_are_refused() {
    let rows = [
        "((a{0,200}){0,200}){0,200}".to_owned(),
        format!("({}b){{0,200}}", "aa|".repeat(10_000)),
        "a".repeat(32_768),
        r"\pL".repeat(10_000),
        format!("(?i){}", r"[\0-\x{10ffff}]".repeat(2000)),
        format!("[{}a]", "[:".repeat(16_000)),
        format!("{}a{}", "(".repeat(251), ")+".repeat(251)),
    ];
    for pattern in rows {
        assert_eq!(
            is_match(&pattern, Subject::AnyString, ""),
            Err(PatternError::TooLarge),
            "{pattern:.40}"
        );
    }
}

proptest! {
    #[test]
    fn no_pattern_panics(pattern in r"[\\\[\](){}?*|^:,<>apxQEi017é-]{0,12}", name in ".{0,4}") {
        let _ = is_match(&pattern, Subject::AnyString, &name);
    }
}
