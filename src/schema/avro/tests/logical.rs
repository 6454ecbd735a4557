//! Each payload here is that of the record with the one field `a`.

use super::*;
use crate::Notation;

const PRICE: &str = "{'type':'bytes','logicalType':'decimal','precision':6,'scale':2}";
const WIDE: &str = "{'type':'bytes','logicalType':'decimal','precision':50,'scale':10}";
const FIXED: &str = "{'type':'fixed','name':'F','size':4,'logicalType':'decimal','precision':9}";
const BIG: &str = "{'type':'bytes','logicalType':'big-decimal'}";
const DATE: &str = "{'type':'int','logicalType':'date'}";
const TIME: &str = "{'type':'int','logicalType':'time-millis'}";
const UUID: &str = "{'type':'string','logicalType':'uuid'}";
const FIXED_UUID: &str = "{'type':'fixed','name':'U','size':16,'logicalType':'uuid'}";
const DURATION: &str = "{'type':'fixed','name':'D','size':12,'logicalType':'duration'}";

fn long(name: &str) -> String {
    format!("{{'type':'long','logicalType':'{name}'}}")
}

fn holding(value: &str) -> String {
    quoted(&format!("{{'a':{value}}}"))
}

fn encode(rest: &str, value: &str) -> Result<Vec<u8>, SchemaError> {
    parse(&field(rest)).encode(&holding(value), None)
}

#[test]
fn logical_types_convert_both_ways() {
    let id = "30313233-3435-3637-3839-616263646566";
    let rows: &[(&str, &[u8], &str)] = &[
        (PRICE, b"\x04\x04\xE2", "'12.50'"),
        (PRICE, b"\x02\xFF", "'-0.01'"),
        (PRICE, b"\x02\0", "'0.00'"),
        (PRICE, b"\x04\0\x80", "'1.28'"),
        (WIDE, b"\x02\x01", "'0.0000000001'"),
        (
            WIDE,
            b"\x22\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01",
            "'34028236692093846346337460743.1768211457'",
        ),
        (FIXED, b"\xFF\xFF\xFF\xFE", "'-2'"),
        (FIXED, b"\0\0\0\x80", "'128'"),
        (BIG, b"\x08\x04\x04\xE2\x04", "'12.50'"),
        (BIG, b"\x06\x02\xF4\x05", "'-1.2E+4'"),
        (UUID, &[b"\x48", id.as_bytes()].concat(), &format!("'{id}'")),
        (FIXED_UUID, b"0123456789abcdef", &format!("'{id}'")),
        (DATE, b"\x01", "'1969-12-31'"),
        (DATE, b"\xFE\xFF\xFF\xFF\x0F", "2147483647"),
        (TIME, b"\x14", "'00:00:00.010'"),
        (&long("time-micros"), b"\x02", "'00:00:00.000001'"),
        (
            &long("timestamp-millis"),
            b"\x01",
            "'1969-12-31T23:59:59.999Z'",
        ),
        (
            &long("timestamp-millis"),
            b"\xFE\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\x01",
            "9223372036854775807",
        ),
        (&long("timestamp-micros"), b"\0", "'1970-01-01T00:00:00Z'"),
        (
            &long("timestamp-nanos"),
            b"\xFE\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\x01",
            "'2262-04-11T23:47:16.854775807Z'",
        ),
        (
            &long("local-timestamp-millis"),
            b"\x02",
            "'1970-01-01T00:00:00.001'",
        ),
        (
            &long("local-timestamp-micros"),
            b"\x02",
            "'1970-01-01T00:00:00.000001'",
        ),
        (
            &long("local-timestamp-nanos"),
            b"\x02",
            "'1970-01-01T00:00:00.000000001'",
        ),
        (
            DURATION,
            b"\x01\0\0\0\x02\0\0\0\x61\xEA\0\0",
            "'P1M2DT1M0.001S'",
        ),
        (DURATION, &[0; 12], "'PT0S'"),
        (
            DURATION,
            &[0xFF; 12],
            "'P4294967295M4294967295DT1193H2M47.295S'",
        ),
        (
            &format!("{{'type':'map','values':{{'type':'array','items':['null',{PRICE}]}}}}"),
            b"\x02\x02k\x04\0\x02\x02\x01\0\0",
            "{'k':[null,'0.01']}",
        ),
        (
            &format!("[{DATE},'string']"),
            b"\0\0",
            "{'int':'1970-01-01'}",
        ),
        (
            &format!("[{DATE},'string']"),
            b"\x02\x141970-01-01",
            "'1970-01-01'",
        ),
        (&format!("[{DATE},'bytes']"), b"\x02\x02a", "{'bytes':'a'}"),
        (&format!("[{PRICE},'long']"), b"\x02\x02", "{'long':1}"),
        // The specification has readers ignore these.
        (&long("date"), b"\x02", "1"),
        (&PRICE.replace("'scale':2", "'scale':7"), b"\x02a", "'a'"),
        (&FIXED.replace('9', "10"), b"abcd", "'abcd'"),
    ];
    for (rest, payload, value) in rows {
        assert_eq!(
            parse(&field(rest)).decode(payload),
            Ok(holding(value)),
            "{rest}"
        );
        assert_eq!(encode(rest, value).as_deref(), Ok(*payload), "{rest}");
    }
}

#[test]
fn other_spellings_have_the_same_value() {
    for (rest, value, canonical) in [
        (PRICE, "12.50", "'12.50'"),
        (PRICE, "'+012.5000'", "'12.50'"),
        (PRICE, "1e3", "'1000.00'"),
        (
            WIDE,
            "12345678901234567890.0123456789",
            "'12345678901234567890.0123456789'",
        ),
        (&format!("['null',{PRICE}]"), "12.5", "'12.50'"),
        (&format!("['int',{PRICE}]"), "12.5", "'12.50'"),
        (DATE, "1", "'1970-01-02'"),
        (TIME, "'10:30'", "'10:30:00'"),
        (
            &long("timestamp-millis"),
            "'2030-01-31 13:00:00.5+01:00'",
            "'2030-01-31T12:00:00.500Z'",
        ),
        (DURATION, "'P1Y1M1W1DT90M'", "'P13M8DT1H30M'"),
    ] {
        assert_eq!(
            encode(rest, value),
            Ok(encode(rest, canonical).unwrap()),
            "{value}"
        );
    }
}

#[test]
fn a_value_that_does_not_fit_is_refused_with_its_field() {
    let (instant, local) = (long("timestamp-millis"), long("local-timestamp-millis"));
    let rows: &[(&str, &[&str])] = &[
        (
            PRICE,
            &[
                "12.505",
                "10000",
                "'1e999999999999'",
                "1e-999999999",
                "'12,50'",
                "''",
                "'NaN'",
                "'\\u0004â'",
                "true",
            ],
        ),
        (FIXED, &["1000000000", "'abcd'"]),
        (BIG, &["'x'", "1e99999999999"]),
        (UUID, &["'x'", "'0123456789abcdef0123456789abcdef'", "1"]),
        (FIXED_UUID, &["'0123456789abcdef'"]),
        (
            DATE,
            &[
                "'2030-02-30'",
                "'2030-01-31T12:00:00'",
                "'20300131'",
                "2147483648",
                "1.5",
            ],
        ),
        (
            TIME,
            &[
                "'24:00:00'",
                "'12:00:00Z'",
                "'12:00:00.0001'",
                "'1200'",
                "86400000",
                "-1",
            ],
        ),
        (
            &instant,
            &[
                "'2030-01-31T12:00:00'",
                "'2030-01-31T12:00:00.0001Z'",
                "'2016-12-31T23:59:60Z'",
                "'2030-01-31'",
            ],
        ),
        (
            &local,
            &["'2030-01-31T12:00:00Z'", "'2030-01-31T12:00:00+01:00'"],
        ),
        (&long("timestamp-nanos"), &["'2263-01-01T00:00:00Z'"]),
        (
            DURATION,
            &[
                "'P'",
                "'P1'",
                "'-P1D'",
                "'P1D1M'",
                "'PT0.0001S'",
                "'PT1194H'",
                "'P4294967296D'",
            ],
        ),
        (&format!("[{FIXED},'bytes']"), &["'12.5'"]),
    ];
    for (rest, values) in rows {
        for value in *values {
            let error = encode(rest, value).expect_err(value).to_string();
            assert!(
                error.starts_with("field `a`: expected a"),
                "{value}: {error}"
            );
        }
    }
}

#[test]
fn defaults_and_old_exports_have_the_underlying_type() {
    let with_default = |rest: &str, default: &str| {
        parse(&field(&format!("{rest},'default':{default}"))).encode("{}", None)
    };
    assert_eq!(with_default(PRICE, "'\\u0004â'"), encode(PRICE, "12.5"));
    assert_eq!(with_default(PRICE, "'0'"), encode(PRICE, "0.48"));
    assert_eq!(with_default(UUID, "''"), Ok(vec![0]));
    let error = with_default(PRICE, "'0.00'").unwrap_err().to_string();
    assert!(error.contains("a default is written as bytes"), "{error}");
    let old = parse(&field(PRICE)).encode_in(Notation::Underlying, &holding("'12'"), None);
    assert_eq!(old, encode(PRICE, "125.94"));
}

#[test]
fn stored_decimals_are_shown_as_they_are_or_not_at_all() {
    assert_eq!(
        parse(&field(PRICE)).decode(b"\x0A12.50"),
        Ok(holding("'2112952865.76'"))
    );
    assert!(parse(&field(BIG)).decode(b"\x02\x02").is_err());
    assert!(parse(PRICE).decode(&vec![1; 1 << 20]).is_err());
    assert_eq!(parse(PRICE).encode("12.5", None), Ok(b"\x04\xE2".to_vec()));
    // The second has the length that release 0.4.0 wrote, and with it would exceed the precision.
    for payload in [&b"\x0F\x42\x3F"[..], b"\x06\x0F\x42\x3F"] {
        assert_eq!(parse(PRICE).decode(payload), Ok(quoted("'9999.99'")));
    }
}
