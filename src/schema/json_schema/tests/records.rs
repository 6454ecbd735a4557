use super::*;

#[test]
fn decoding_puts_json_on_one_line_without_validating_it() {
    let payload = "{\n \"a b\\\\\" : [1.50, \"\\\" ]\"]\r\n}";
    let line = schema("false").decode(payload.as_bytes());
    assert_eq!(line.unwrap(), r#"{"a b\\":[1.50,"\" ]"]}"#);
    for payload in [&b""[..], b"1 2", b"{", b"\"\xFF\"", b"\"\n\""] {
        assert!(schema("true").decode(payload).is_err(), "{payload:?}");
    }
}

#[test]
fn encoding_keeps_order_and_numbers() {
    let payload = schema("{}").encode("{ \"b\": 1e3, \"a\": 0.10 }");
    assert_eq!(payload.unwrap(), br#"{"b":1e3,"a":0.10}"#);
}

/// Each line has a schema, a record that meets it, one that does not, and a part of the error.
#[test]
fn encoding_names_what_the_schema_refuses() {
    let table = r"
        {'type':'integer'} | 1.0 | 1.5 | the top-level value must be an integer
        {'type':['string','null']} | null | 1 | none of the allowed types
        {'type':['string','null'],'maxLength':1} | 'é' | 'ab' | `maxLength` 1
        {'minimum':1} | 'a' | 0.99 | `minimum` 1
        {V4,'maximum':1,'exclusiveMaximum':true} | 0 | 1 | `maximum` 1
        {'multipleOf':0.01} | 19.99 | 0.001 | a multiple of 0.01
        {'pattern':'^(?!0)\\d+$'} | '12' | '١٢' | must match
        {'enum':[{'a':1,'b':2}, 3]} | {'b':2.0,'a':1} | {} | `enum`
        {'items':{'required':['a']}} | [{'a':1}] | [{'a':1},{}] | property `[1].a` is required
        {'properties':{'a':{'$ref':'#'}},'type':'object'} | {'a':{}} | {'a':{'a':1}} | `a.a` must be an object
        {'patternProperties':{'^x':{}},'additionalProperties':false} | {'x1':1} | {'y':1} | `y` is not allowed
        {'propertyNames':{'maxLength':1}} | {'a':1} | {'ab':1} | `ab` has a name
        {'dependencies':{'a':['b']}} | {'b':1} | {'a':1} | `b` is required
        {'items':[{}],'additionalItems':false} | [1] | [1,2] | item `[1]` is not allowed
        {'additionalItems':false,'uniqueItems':true} | [1,'1'] | [1,1.0] | item 1 is repeated
        {'contains':{'const':1}} | [0,1] | [0] | `contains`
        {V2020,'contains':{'const':1},'maxContains':1} | [0,1] | [1,1] | `maxContains` 1
        {'oneOf':[{'minimum':1},{'maximum':2}]} | 3 | 1 | more than one
        {'anyOf':[{'type':'null'},{'properties':{'a':{'const':1}}}]} | null | {'a':2} | `a` must be 1
        {'if':{'minimum':5},'then':{'const':7},'else':{'not':{'const':1}}} | 7 | 1 | under `not`
        {V2020,'$ref':'#/a','a':{'properties':{'x':{}}},'unevaluatedProperties':false} | {'x':1} | {'y':1} | `y` is not allowed
        {V2020,'anyOf':[{'prefixItems':[{'const':1}]},{}],'unevaluatedItems':false} | [1] | [2] | `[0]` is not allowed
    ";
    for row in table.trim().lines() {
        let cells: Vec<_> = row.split('|').map(str::trim).collect();
        let it = schema(cells[0]);
        assert_eq!(it.encode(&json(cells[1])).err(), None, "{row}");
        let error = it.encode(&json(cells[2])).expect_err(row).to_string();
        assert!(error.contains(cells[3]), "{row}: {error}");
    }
}

#[test]
fn a_dynamic_reference_leads_to_the_outermost_anchor_on_its_way() {
    let list = "{V2020,'items':{'$dynamicRef':'#item'},'$defs':{'any':{'$dynamicAnchor':'item'}}}";
    let tree = "{V2019,'$recursiveAnchor':true,'properties':{'next':{'$recursiveRef':'#'}}}";
    let fixed = list.replace("$dynamicAnchor", "$anchor");
    let list_of = |it: &str| {
        format!(
            "{{'$id':'{it}s','$ref':'list','$defs':{{'it':{{'$dynamicAnchor':'item','type':'{it}'}}}}}}"
        )
    };
    let lists = format!(
        "{{V2020,'properties':{{'s':{},'n':{}}}}}",
        list_of("string"),
        list_of("number")
    );
    let strict_tree = "{V2019,'$recursiveAnchor':true,'$ref':'tree','unevaluatedProperties':false}";
    for (text, list, record, is_valid) in [
        (&*lists, list, "{'s':['a'],'n':[1]}", true),
        (&lists, list, "{'s':[1]}", false),
        (&lists, list, "{'n':['a']}", false),
        (&lists, &fixed, "{'s':[1]}", true),
        (strict_tree, list, "{'next':{'next':{}}}", true),
        (strict_tree, list, "{'next':{'nxet':{}}}", false),
        (
            &strict_tree.replace("true", "false"),
            list,
            "{'next':{'nxet':{}}}",
            true,
        ),
    ] {
        let it = parse(text, &[("list", list), ("tree", tree)], STRICT).unwrap();
        assert_eq!(
            it.encode(&json(record)).is_ok(),
            is_valid,
            "{text} {record}"
        );
    }
}
