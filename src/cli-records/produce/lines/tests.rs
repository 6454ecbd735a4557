use std::io::{BufReader, Read};

use encoding_rs::WINDOWS_1252;
use proptest::prelude::*;

use super::*;

const TEXT: Decoding = Decoding::Text(None);

/// The lines joined with `|`, then the error if there is one. The input arrives in pieces of `piece_bytes`.
fn read(input: &[u8], decoding: Decoding, piece_bytes: usize) -> Vec<u8> {
    let (mut all, mut line) = (Vec::new(), Vec::new());
    let input = BufReader::with_capacity(piece_bytes, input);
    let result = Lines::new(input, decoding).and_then(|mut lines| {
        while lines.next(&mut line)?.is_some() {
            all.extend(&line);
            all.push(b'|');
        }
        Ok(())
    });
    all.extend(
        result
            .err()
            .map(|it| it.to_string())
            .unwrap_or_default()
            .bytes(),
    );
    all
}

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

#[test]
fn lines_are_the_same_however_the_input_is_split() {
    let marked = "\u{feff}ü\u{10a}\r\n\u{1f980}";
    let decoded = "ü\u{10a}|\u{1f980}|".as_bytes();
    let table: &[(&[u8], Decoding, &[u8])] = &[
        (b"", TEXT, b""),
        (b"a", TEXT, b"a|"),
        (b"a\r\nb\n\r\nc\rd\r", TEXT, b"a|b||c|d|"),
        (b"\xef\xbb\xbf", TEXT, b""),
        (b"\xef\xbb\xbfa\n\xef\xbb\xbfb", TEXT, b"a|b|"),
        (b"\xff\0\x01\x02\n", TEXT, b"\xff\0\x01\x02|"),
        (b"\xff\xfe", TEXT, b""),
        (&utf16(marked, u16::to_le_bytes), TEXT, decoded),
        (&utf16(marked, u16::to_be_bytes), TEXT, decoded),
        (
            marked.as_bytes(),
            Decoding::Text(Some(WINDOWS_1252)),
            decoded,
        ),
        (
            b"\x80\r\n",
            Decoding::Text(Some(WINDOWS_1252)),
            "€|".as_bytes(),
        ),
        (b"a\0\n\0", Decoding::Text(Some(UTF_16LE)), b"a|"),
        (
            b"\xef\xbb\xbfa\r\n\rb",
            Decoding::Raw,
            b"\xef\xbb\xbfa\r|\rb|",
        ),
        (b"\xff\xfea\0\n\0", Decoding::Raw, b"\xff\xfea\0|\0|"),
    ];
    for (input, decoding, expected) in table {
        for piece_bytes in [1, 2, 3, 1024] {
            let lines = read(input, *decoding, piece_bytes);
            assert_eq!(lines, *expected, "{input:?} in pieces of {piece_bytes}");
        }
    }
}

#[test]
fn input_larger_than_the_decoding_buffer_is_complete() {
    let count = DECODED_BYTES_MAX;
    let input = utf16(
        &format!("\u{feff}{}", "注\r\n".repeat(count)),
        u16::to_le_bytes,
    );
    assert!(read(&input, TEXT, 1 << 20) == "注|".repeat(count).as_bytes());
}

#[test]
fn unreadable_input_is_an_error_after_the_good_lines() {
    let table: &[(&[u8], &str)] = &[
        (
            b"\xff\xfea\0\n\0b\0\x00\xd8c\0",
            "a|line 2 is not valid UTF-16LE",
        ),
        (b"\xff\xfea\0\n\0b", "a|line 2 is not valid UTF-16LE"),
        (b"a\0\n\0", "the input looks like UTF-16LE"),
        (b"\0a\0\n", "the input looks like UTF-16BE"),
        (
            &utf16("注文:支払\r\n", u16::to_le_bytes),
            "the input looks like UTF-16LE",
        ),
        (b"\xff\xfe\0\0a\0\0\0", "the input is UTF-32"),
        (b"\0\0\xfe\xff\0\0\0a", "the input is UTF-32"),
    ];
    for (input, expected) in table {
        let output = String::from_utf8(read(input, TEXT, 1024)).unwrap();
        assert!(output.starts_with(expected), "{input:?}: {output}");
    }
}

#[test]
fn a_short_line_is_returned_without_waiting_for_more() {
    struct Blocking;
    impl Read for Blocking {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::ErrorKind::WouldBlock.into())
        }
    }
    for typed in [&b"a\n"[..], b"a\r"] {
        let mut lines = Lines::new(BufReader::new(typed.chain(Blocking)), TEXT).unwrap();
        let mut line = Vec::new();
        assert_eq!(lines.next(&mut line).unwrap(), Some(1));
        assert_eq!(line, b"a");
    }
}

proptest! {
    #[test]
    #[ignore = "gate"]
    fn any_bytes_decode_the_same_in_any_pieces(bytes: Vec<u8>, piece_bytes in 1_usize..9) {
        let input = [b"\xfe\xff", &bytes[..]].concat();
        prop_assert_eq!(read(&input, TEXT, piece_bytes), read(&input, TEXT, 1024));
    }
}
