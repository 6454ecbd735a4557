use super::JavaRegex;

/// A pattern, a text that it matches, and one that it does not, by `Pattern.matches` of Java 17.
const AS_IN_JAVA: &[[&str; 3]] = &[
    [r"[\w-.]+", "a-b.c_1", "a,b"],
    [r"[\d-z]+", "1-z", "y"],
    [r"[^\s-\d]", "a", "-"],
    [r"[a-c-e]+", "b-e", "d"],
    [r"[+--]+", "+,-", "."],
    [r"[a~~b-]+", "~-", "c"],
    [r"[]a]+", "]a", "b"],
    [r"[a-z&&[^b]]", "a", "b"],
    [r"[^a[b]]", "c", "b"],
    [r"[[:alpha:]]", ":", "b"],
    [r"[\W\d]+", "é1", "a"],
    [r"\Qa.b\\E+", r"a.b\\", r"axb\"],
    [r"[\Q^]-\E]+", "^]-", "a"],
    [r"a\Q(*", "a(*", "a"],
    [r"\\Q.", r"\Qx", "."],
    [r"\<\=\,\ \/\#\é]}", "<=, /#é]}", ""],
    [r"\0101\x42\u0043\x{44}\cI\e", "ABCD\t\x1b", "ABCD"],
    [r"\uD83D\uDE00", "😀", "a"],
    [r"\w\d\s", "a1 ", "é1 "],
    [r"(?U)\w\d", "é٣", "-1"],
    [r"\h\H\v\R", "\u{a0}a\n\r\n", "aa\n\n"],
    [r"\p{Alpha}\p{Digit}\p{Punct}\P{Upper}", "a1$b", "é1$b"],
    [r"\p{L}\pL\p{IsGreek}\p{IsAlphabetic}", "éaβb", "éabb"],
    [r"[\P{L}\P{Lu}]\p{sc=Latin}", "aa", "Aa"],
    [r"\p{javaLowerCase}", "é", "É"],
    [r"(?i)k[r-t]", "KS", "\u{212a}S"],
    [r"(?i)[^a]", "b", "A"],
    [r"(?iu)é[à]", "ÉÀ", "EA"],
    [r"(a(?i)b)c(?i:d)e", "aBcDe", "aBCDe"],
    [r"(?i)a(?-i)b", "Ab", "AB"],
    [r"(?x) a [b c] \  # comment", "ac ", "a  "],
    [r".", "é", "\r"],
    [r"(?s).", "\n", ""],
    [r"^a\Z\n", "a\n", "a"],
    [r"\Aa\b.\B.\z", "a--", "ab-"],
    [r"a{2}b{1,}c{0,1}?", "aabbc", "abc"],
    [r"a*+[ab]", "aab", "aa"],
    [r"a{1,2}+[ab]", "aaa", "aa"],
    [r"(?>a|ab)c", "ac", "abc"],
    [r"(?!admin)(?=a).*(?<!x)(?<=b|cd)", "acd", "adminb"],
    [r"(?<x>.)(.)\2\k<x>\10", "abbaa0", "ababa0"],
];

#[test]
fn patterns_match_what_they_match_in_java() {
    for [pattern, matching, other] in AS_IN_JAVA {
        let regex = JavaRegex::new(pattern).unwrap_or_else(|it| panic!("{pattern} {it}"));
        let outcomes = [regex.matches(matching), regex.matches(other)];
        assert_eq!(outcomes, [Ok(true), Ok(false)], "{pattern}");
    }
}

#[test]
fn an_error_names_the_construct() {
    for (pattern, expected) in [
        ("a)(b", "`)` without"),
        ("(a", "`(` without"),
        ("[a", "`[` without"),
        ("[z-a]", "range"),
        (r"[a-\w]", "range"),
        ("a{,2}", "repetition"),
        ("*a", "invalid"),
        ("a\\", "ends with"),
        (r"\xé", r"`\x`"),
        (r"\X", r"`\X`"),
        (r"\N{DIGIT ONE}", r"`\N`"),
        (r"\p{InGreek}", r"`\p{InGreek}`"),
        (r"\k<a>", r"`\k`"),
        ("(?c)", "flag"),
        (&"[".repeat(100_000), "nested"),
    ] {
        let error = JavaRegex::new(pattern).err().expect(pattern);
        assert!(error.contains(expected), "{pattern}: {error}");
    }
}
