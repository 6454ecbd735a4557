use rand::rngs::Xoshiro256PlusPlus as Random;
use rand::{Rng, RngExt, SeedableRng};

use super::*;
use crate::avro::logical::Logical;
use crate::avro::types::{Kind, Shape, Type, TypeId, Types};

const MAP_OF_INTS: &str = "{'type':'map','values':'int'}";

#[test]
fn records_convert_both_ways() {
    let optional_map = format!("['null','int',{MAP_OF_INTS}]");
    let rows: &[(&str, &[u8], &str)] = &[
        ("'null'", b"", "null"),
        (
            "'long'",
            b"\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\x01",
            "-9223372036854775808",
        ),
        (
            "{'type':'int','logicalType':'date'}",
            b"\x80\x01",
            "'1970-03-06'",
        ),
        ("'float'", &0.1f32.to_le_bytes(), "0.1"),
        ("'double'", &f64::NEG_INFINITY.to_le_bytes(), "'-Infinity'"),
        ("'string'", "\x06é\n".as_bytes(), "'é\\n'"),
        ("'bytes'", b"\x00\xFF", "'\\u0000ÿ'"),
        ("'bytes'", b"\x02a", "'\\u0002a'"),
        (&field("'bytes'"), b"\x04\x00\xFF", "{'a':'\\u0000ÿ'}"),
        ("{'type':'fixed','name':'F','size':2}", b"ab", "'ab'"),
        (
            "{'type':'enum','name':'E','symbols':['A','B']}",
            b"\x02",
            "'B'",
        ),
        (
            "{'type':'array','items':'boolean'}",
            b"\x04\x01\x00\x00",
            "[true,false]",
        ),
        (&field("['null','R']"), b"\x02\x00", "{'a':{'a':null}}"),
        ("['int','string']", b"\x02\x02a", "'a'"),
        ("['int','long']", b"\x02\x02", "{'long':1}"),
        (
            "['string',{'type':'enum','name':'n.E','symbols':['A']}]",
            b"\x02\x00",
            "{'n.E':'A'}",
        ),
        ("['null','float']", b"\x02\0\0\x80\x7F", "'Infinity'"),
        (
            "['string','float']",
            b"\x02\0\0\x80\x7F",
            "{'float':'Infinity'}",
        ),
        (&optional_map, b"\x04\x02\x02k\x02\x00", "{'k':1}"),
        (
            &optional_map,
            b"\x04\x02\x06int\x02\x00",
            "{'map':{'int':1}}",
        ),
        (
            &format!("['int',{}]", record("R", "{'name':'int','type':'int'}")),
            b"\x02\x02",
            "{'R':{'int':1}}",
        ),
    ];
    for (schema, payload, json) in rows {
        assert_eq!(parse(schema).decode(payload), Ok(quoted(json)), "{schema}");
        assert_eq!(
            parse(schema).encode(&quoted(json), None).as_deref(),
            Ok(*payload),
            "{schema}"
        );
    }
}

#[test]
fn blocks_may_be_several_and_have_sizes() {
    let decoded = parse(MAP_OF_INTS).decode(b"\x01\x06\x02a\x02\x02\x02b\x04\x00");
    assert_eq!(decoded, Ok(quoted("{'a':1,'b':2}")));
}

#[test]
fn encoding_takes_wrappers_and_fills_in_defaults() {
    let rows: &[(&str, &str, &[u8])] = &[
        ("['null','string']", "{'string':'a'}", b"\x02\x02a"),
        ("['int','long']", "4294967296", b"\x02\x80\x80\x80\x80\x20"),
        (
            &format!("[{},{}]", record("S", ""), field("'int'")),
            "{'a':1}",
            b"\x02\x02",
        ),
        (&field("['null','int'],'default':1"), "{}", b"\x02\x02"),
        (
            &field(&format!("['int',{MAP_OF_INTS}],'default':{{'int':1}}")),
            "{}",
            b"\x02\x02\x06int\x02\x00",
        ),
        (
            &field("'int'},{'name':'b','type':'int'"),
            "{'b':2,'a':1}",
            b"\x02\x04",
        ),
    ];
    for (schema, json, payload) in rows {
        assert_eq!(
            parse(schema).encode(&quoted(json), None).as_deref(),
            Ok(*payload),
            "{schema}"
        );
    }
}

#[test]
fn a_union_takes_the_branch_that_changes_the_value_least() {
    let records = |first: &str, second: &str| {
        let with = |name, it: &str| record(name, &format!("{{'name':'a','type':'{it}'}}"));
        format!("[{},{}]", with("A", first), with("B", second))
    };
    for (schema, json, shown) in [
        ("['bytes','string']", "'blåbær'", "{'string':'blåbær'}"),
        ("['bytes','string']", "'abc'", "{'string':'abc'}"),
        ("['bytes','string']", "{'bytes':'å'}", "{'bytes':'å'}"),
        (
            "[{'type':'fixed','name':'F','size':1},'string']",
            "'å'",
            "{'string':'å'}",
        ),
        (
            "['bytes',{'type':'enum','name':'E','symbols':['A']}]",
            "'A'",
            "{'E':'A'}",
        ),
        ("['float','double']", "1.5", "{'float':1.5}"),
        ("['float','double']", "0.1", "{'double':0.1}"),
        (
            "['float','double']",
            "0.1000000000000000000001",
            "{'double':0.1}",
        ),
        ("['float','int']", "16777217", "{'int':16777217}"),
        (
            "['double','long']",
            "9007199254740993",
            "{'long':9007199254740993}",
        ),
        ("['int','float']", "0.1", "{'float':0.1}"),
        (&records("bytes", "string"), "{'a':'å'}", "{'B':{'a':'å'}}"),
        (&records("float", "double"), "{'a':0.1}", "{'B':{'a':0.1}}"),
        (&records("int", "bytes"), "{'a':'å'}", "{'B':{'a':'å'}}"),
    ] {
        let it = parse(schema);
        let payload = it.encode(&quoted(json), None).unwrap();
        assert_eq!(it.decode(&payload), Ok(quoted(shown)), "{schema}");
    }
}

#[test]
fn errors_of_encoding_name_the_field() {
    for (rest, json, problem) in [
        (
            "'int'",
            "{'a':1,'a':2}",
            "an object has `a` twice; remove one",
        ),
        (
            "'float'",
            "{'a':1e-60}",
            "field `a`: expected float, found 1e-60",
        ),
        (
            "'double'",
            "{'a':9007199254740993}",
            "field `a`: expected double, found 9007199254740993",
        ),
        (
            "'int'",
            "{'a':1,'b':1}",
            "field `b`: the schema has no such field",
        ),
        (
            "'int'",
            "{}",
            "field `a`: it is missing, and has no default",
        ),
        (
            "'int'",
            "[]",
            "the top level: expected record `R`, found an array",
        ),
        (
            "'int'",
            "{'a':2147483648}",
            "field `a`: expected int, found 2147483648",
        ),
        (
            "'float'",
            "{'a':1e39}",
            "field `a`: expected float, found 1e39",
        ),
        (
            "'int','default':null",
            "{}",
            "field `a`: it is missing, and the default is invalid: expected int, found null",
        ),
        (
            "['null','R']",
            "{'a':{'a':1}}",
            "field `a.a`: 1 fits no branch of the union",
        ),
        (
            "{'type':'array','items':'bytes'}",
            "{'a':['','€']}",
            "field `a[1]`: bytes are written as the characters U+0000 to U+00FF",
        ),
        (
            "{'type':'fixed','name':'F','size':2}",
            "{'a':'a'}",
            "field `a`: fixed `F` has 2 bytes, not 1",
        ),
        (
            "{'type':'enum','name':'E','symbols':[]}",
            "{'a':'A'}",
            "field `a`: `A` is not a symbol of enum `E`",
        ),
    ] {
        let encoded = parse(&field(rest)).encode(&quoted(json), None);
        assert_eq!(encoded, Err(SchemaError::Invalid(problem.to_owned())));
    }
}

#[test]
fn malformed_payloads_are_refused() {
    let rows: &[(&str, &[u8], &str)] = &[
        (
            "'int'",
            b"\x00\x00",
            "bytes are left after the end of the record: 1",
        ),
        ("'int'", b"\x80", "field `a`: the record ends too early"),
        (
            "'int'",
            b"\x80\x80\x80\x80\x10",
            "field `a`: 2147483648 does not fit an int",
        ),
        (
            "'long'",
            &[0xFF; 11],
            "field `a`: an integer has more than 64 bits",
        ),
        ("'boolean'", b"\x02", "field `a`: 2 is not a boolean"),
        ("'string'", b"\x02\xFF", "field `a`: a string is not UTF-8"),
        ("'bytes'", b"\x01", "field `a`: -1 is not a length"),
        (
            "'bytes'",
            b"\xFE\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\x01",
            "field `a`: the record ends too early",
        ),
        (
            "{'type':'fixed','name':'F','size':2000000000}",
            b"",
            "field `a`: the record ends too early",
        ),
        (
            "['null']",
            b"\x02",
            "field `a`: there is no branch at position 1",
        ),
        (
            MAP_OF_INTS,
            b"\x02\x02k",
            "field `a{k}`: the record ends too early",
        ),
    ];
    for (rest, payload, problem) in rows {
        assert_eq!(
            parse(&field(rest)).decode(payload),
            Err(SchemaError::Invalid(problem.to_string()))
        );
    }
}

#[test]
fn decoding_and_encoding_give_the_same_bytes() {
    let mut checked = 0;
    for seed in 0..150 {
        let generator::Case { import, old, .. } = generator::case(seed);
        let imports = [Import {
            name: "other",
            text: &import,
        }];
        let Ok(schema) = crate::avro::Schema::parse(&old, &imports, Checks::Lenient) else {
            continue;
        };
        let mut writer = Writer {
            types: &schema.types,
            random: Random::seed_from_u64(seed),
            payload: Vec::new(),
        };
        for _ in 0..20 {
            writer.payload.clear();
            if writer.any(schema.types.root, 12).is_some() {
                if schema.types[schema.types.root].kind == Kind::Bytes {
                    // At the top level they have no length.
                    writer.payload.remove(0);
                }
                let json = schema.decode(&writer.payload).unwrap();
                assert_eq!(
                    schema.encode(&json, crate::Notation::Logical).as_ref(),
                    Ok(&writer.payload),
                    "seed {seed}: {json}"
                );
                checked += 1;
            }
        }
    }
    assert!(checked > 1_500, "{checked}");
}

/// Writes random values, in the spelling that encoding chooses.
struct Writer<'a> {
    types: &'a Types,
    random: Random,
    payload: Vec<u8>,
}

impl Writer<'_> {
    /// `None` if it meets a type that has no value, or none within `depth`.
    fn any(&mut self, id: TypeId, depth: usize) -> Option<()> {
        let (it, depth) = (&self.types[id], depth.checked_sub(1)?);
        match &it.shape {
            _ if it.logical.is_some() => self.logical(it)?,
            Shape::Primitive => self.primitive(it.kind),
            Shape::Fixed(size) => self
                .payload
                .extend((0..*size).map(|_| self.random.random::<u8>())),
            Shape::Enum(it) => drop(self.position(it.symbols.len())?),
            Shape::Union(union) => {
                let position = self.position(union.branches.len())?;
                self.any(union.branches[position], depth)?;
            }
            Shape::Record(record) => record
                .fields
                .iter()
                .try_for_each(|it| self.any(it.type_id, depth))?,
            Shape::Items(items) => {
                let count = self.position(3)?;
                let first_key = self.random.random_range(0..4);
                for key in &["k", "null", "map", "int", "A"][first_key..][..count] {
                    if it.kind == Kind::Map {
                        self.string(key);
                    }
                    self.any(*items, depth)?;
                }
                self.payload.extend((count > 0).then_some(0));
            }
        }
        Some(())
    }

    /// Random bytes would not be values of the type.
    fn logical(&mut self, it: &Type) -> Option<()> {
        match (it.kind, &it.shape) {
            (Kind::Int | Kind::Long, _) => drop(self.position(80_000_000)?),
            (Kind::String, _) => self.string("01234567-89ab-cdef-0123-456789ABCDEF"),
            (_, Shape::Fixed(size)) => self.payload.extend(vec![0xFF; *size]),
            _ if it.logical == Some(Logical::BigDecimal) => self.string("\x02\x07\x02"),
            _ => self.string("\x07"),
        }
        Some(())
    }

    fn primitive(&mut self, kind: Kind) {
        let bits = self.random.next_u64();
        let real = [
            f64::NAN,
            f64::INFINITY,
            -0.0,
            1.0,
            f64::from_bits(bits).max(-1e300),
        ][bits as usize % 5];
        match kind {
            Kind::Boolean => self.payload.push(bits as u8 & 1),
            Kind::Int => self.varint(bits >> 32 >> (bits % 32)),
            Kind::Long => self.varint(bits >> (bits % 64)),
            Kind::Float => self.payload.extend((real as f32).to_le_bytes()),
            Kind::Double => self.payload.extend(real.to_le_bytes()),
            Kind::Bytes | Kind::String => {
                self.string(["", "NaN", "X", "\"\\\n\0é😀"][bits as usize % 4])
            }
            _ => {}
        }
    }

    fn position(&mut self, count: usize) -> Option<usize> {
        let position = (self.random.next_u32() as usize).checked_rem(count)?;
        self.varint(2 * position as u64);
        Some(position)
    }

    fn string(&mut self, text: &str) {
        self.varint(2 * text.len() as u64);
        self.payload.extend(text.bytes());
    }

    fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.payload.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.payload.push(value as u8);
    }
}
