//! Inputs within the size limits that would take quadratic or exponential work, or deep recursion.

use super::*;
use crate::limits::{COMPARISON_STEPS_MAX, DEPTH_MAX, INCOMPATIBILITIES_MAX};

fn joined(count: usize, item: &dyn Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(",")
}

#[track_caller]
fn assert_limit<T>(result: Result<T, SchemaError>, words: &str) {
    match result.map(drop) {
        Err(SchemaError::Limit(text)) => assert!(text.contains(words), "{text}"),
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn assert_compatible_within(reader: &Schema, writer: &Schema, steps_max: usize) {
    let mut steps = Steps::default();
    steps.take(COMPARISON_STEPS_MAX - steps_max).unwrap();
    assert_eq!(
        reader.incompatibilities(writer, Sides::BACKWARD, &mut steps),
        Ok(Vec::new())
    );
}

fn on_a_small_stack(test: fn()) {
    let thread = std::thread::Builder::new().stack_size(2 << 20).spawn(test);
    thread.unwrap().join().unwrap();
}

/// Has 2^`levels` leaves. `padding` lengthens the names of the fields.
fn doubling(levels: usize, leaf: &str, padding: &str) -> String {
    (0..levels).fold(record("T0", leaf), |inner, level| {
        let first = format!("{{'name':'a{padding}','type':{inner},'default':{{}}}}");
        let second = format!("{{'name':'b{padding}','type':'T{level}','default':{{}}}}");
        record(&format!("T{}", level + 1), &format!("{first},{second}"))
    })
}

#[test]
fn many_fields_take_linear_steps() {
    let count = 30_000;
    let wide = parse(&record(
        "R",
        &joined(count, &|it| format!("{{'name':'f{it}','type':'int'}}")),
    ));
    assert_compatible_within(&wide, &wide, 3 * count);
    assert_eq!(
        compare(&wide, &parse(&record("R", ""))).unwrap().len(),
        INCOMPATIBILITIES_MAX
    );
    let payload = vec![0; count];
    assert_eq!(
        wide.encode(&wide.decode(&payload).unwrap(), None),
        Ok(payload)
    );
}

#[test]
fn many_branches_take_linear_steps() {
    let count = 5_000;
    let union = |name: &dyn Fn(usize) -> String| {
        parse(&format!(
            "[{}]",
            joined(count, &|it| format!(
                "{{'type':'fixed','size':0,'name':{}}}",
                name(it)
            ))
        ))
    };
    let writer = union(&|it| format!("'a.F{it}'"));
    assert_compatible_within(&writer, &writer, 10 * count);
    assert_compatible_within(&union(&|it| format!("'b.F{it}'")), &writer, 10 * count);
    assert_compatible_within(
        &union(&|it| format!("'G{it}','aliases':['a.F{it}']")),
        &writer,
        20 * count,
    );
}

#[test]
fn branches_that_all_need_trying_run_out_of_steps() {
    let union = |space: &str, size: usize| {
        let branches = joined(1_000, &|it| {
            format!("{{'type':'fixed','size':{size},'name':'{space}{it}.F'}}")
        });
        format!("[{branches},{{'type':'fixed','size':1,'name':'F'}}]")
    };
    assert_limit(
        compare(&parse(&union("a", 0)), &parse(&union("b", 1))),
        "steps",
    );
    let array = parse(&format!("{{'type':'array','items':{}}}", union("a", 0)));
    assert_limit(
        array.encode(
            &format!("[{}]", joined(1_000, &|_| "\"a\"".to_owned())),
            None,
        ),
        "steps",
    );
}

#[test]
fn a_long_namespace_cannot_be_multiplied() {
    let name = format!("{}.R", "n".repeat(100_000));
    let references = record(
        &name,
        &joined(1_000, &|it| format!("{{'name':'f{it}','type':'R'}}")),
    );
    let aliases = joined(1_000, &|it| format!("'A{it}'"));
    for text in [
        references,
        format!("{{'type':'fixed','name':'{name}','size':1,'aliases':[{aliases}]}}"),
    ] {
        let error = parse_with(&text, &[], Checks::Lenient).err().unwrap();
        assert!(error.to_string().len() < 500);
        assert_limit(Err::<(), _>(error), "full names");
    }
}

#[test]
fn shared_types_are_compared_and_reported_once() {
    let with_leaf = |kind: &str| {
        parse(&doubling(
            60,
            &format!("{{'name':'x','type':'{kind}'}}"),
            "",
        ))
    };
    assert_compatible_within(&with_leaf("long"), &with_leaf("int"), 1_000);
    assert_eq!(
        compare(&with_leaf("int"), &with_leaf("long"))
            .unwrap()
            .len(),
        1
    );
}

#[test]
fn exponential_defaults_and_empty_records_reach_a_limit() {
    let text = doubling(60, "", "");
    assert_limit(parse_with(&text, &[], STRICT), "steps");
    assert_limit(parse(&text).encode("{}", None), "steps");
}

#[test]
fn a_small_payload_cannot_make_a_large_text() {
    assert_limit(
        parse(&doubling(60, "", &"x".repeat(20))).decode(b""),
        "bytes as JSON",
    );
    let nulls = parse("{'type':'array','items':'null'}");
    assert_limit(
        nulls.decode(b"\x80\x80\x80\x80\x80\x80\x80\x80\x20\x00"),
        "bytes as JSON",
    );
    assert_limit(
        nulls.decode(b"\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\x01\x00"),
        "bytes as JSON",
    );
}

#[test]
fn recursion_in_records_and_defaults_ends() {
    on_a_small_stack(|| {
        let endless = field("['null','R'],'default':{}");
        assert_limit(parse_with(&endless, &[], STRICT), "nested");
        assert_limit(parse(&endless).encode("{}", None), "nested");
        assert_limit(parse(&endless).decode(&[2; 10_000]), "nested");
        assert_limit(parse(&field("'R'")).decode(b""), "nested");

        let deepest = [vec![2; DEPTH_MAX - 1], vec![0]].concat();
        let json = parse(&endless).decode(&deepest).unwrap();
        assert_eq!(parse(&endless).encode(&json, None), Ok(deepest));
    });
}

#[test]
fn chains_of_names_end() {
    on_a_small_stack(|| {
        let link = |it: usize, next: usize| {
            record(
                &format!("T{it}"),
                &format!("{{'name':'a','type':'T{next}'}}"),
            )
        };
        let forward = format!("[{}]", joined(5_000, &|it| link(it, (it + 1) % 5_000)));
        assert_limit(parse_with(&forward, &[], Checks::Lenient), "nested");

        let imports: Vec<_> = (0..1_000)
            .map(|it| link(it, it.saturating_sub(1)))
            .collect();
        let imports: Vec<_> = imports.iter().map(String::as_str).collect();
        let chain = parse_with("'T999'", &imports, STRICT).unwrap();
        assert_limit(chain.formatted_text("resolved"), "nested");
        assert_limit(compare(&chain, &chain), "nested");
        assert_limit(chain.decode(b""), "nested");
    });
}

#[test]
fn the_deepest_texts_fit_the_stack() {
    on_a_small_stack(|| {
        let arrays = |depth, leaf: &str| {
            (0..depth).fold(leaf.to_owned(), |it, _| {
                format!("{{'type':'array','items':{it}}}")
            })
        };
        let records = (0..DEPTH_MAX / 3).fold("'int'".to_owned(), |it, level| {
            record(&format!("T{level}"), &format!("{{'name':'a','type':{it}}}"))
        });
        let default = format!(
            "{}1{}",
            "[".repeat(DEPTH_MAX - 3),
            "]".repeat(DEPTH_MAX - 3)
        );
        let with_default = field(&format!(
            "{},'default':{default}",
            arrays(DEPTH_MAX - 3, "'int'")
        ));
        for text in [arrays(DEPTH_MAX, "'int'"), records, with_default] {
            let schema = parse_with(&format!(" {text}"), &[], STRICT).unwrap();
            assert_eq!(schema.normalized_text(), quoted(&text));
            assert_eq!(compare(&schema, &schema), Ok(Vec::new()));
            assert_eq!(
                compare(&schema, &parse(&text.replace("int", "long")))
                    .unwrap()
                    .len(),
                1
            );
        }
    });
}
