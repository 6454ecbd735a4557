use super::*;

#[test]
fn text_loses_whitespace_and_spells_numbers_as_java_does() {
    for (text, expected) in [
        ("{ 'b' : 1, 'a' : [ 'x y' ] }", "{'b':1,'a':['x y']}"),
        ("[1.0, 1.50, 100e-2, 1.5e1]", "[1.0,1.50,1.00,15]"),
        ("[1e3, 15E2, 1e999999999]", "[1E+3,1.5E+3,1E+999999999]"),
        ("[1e-6, 0.0000001, -0.00000012]", "[0.000001,1E-7,-1.2E-7]"),
        ("[-0, -0.0, 0e5, 0e-10]", "[0,0.0,0E+5,0E-10]"),
        ("[1e9999999999]", "[1e9999999999]"),
    ] {
        for text in [text, expected] {
            let actual = parse(text, &[], Checks::Lenient).unwrap().text();
            assert_eq!(actual, json(expected));
        }
    }
}

#[test]
fn normalizing_sorts_members_by_utf16_and_leaves_arrays() {
    let it = schema("{'required':['b','a'],'default':[{'\u{FFFF}':1,'\u{1F600}':2,'a':3,'B':4}]}");
    let expected = "{'default':[{'B':4,'a':3,'\u{1F600}':2,'\u{FFFF}':1}],'required':['b','a']}";
    assert_eq!(it.normalized_text(), json(expected));
}

#[test]
fn strict_parsing_names_the_wrong_keyword_and_lenient_parsing_takes_it() {
    for (text, expected) in [
        ("[]", "`#` must be a schema"),
        ("{'type':'text'}", "`#/type` must be one of"),
        ("{'type':['null',1]}", "`#/type/1` must be one of"),
        (
            "{'properties':{'a/b':'string'}}",
            "`#/properties/a~1b` must",
        ),
        ("{'items':{'required':true}}", "`#/items/required` must"),
        ("{'maxLength':1.5}", "`#/maxLength` must be an integer"),
        ("{'minimum':'1'}", "`#/minimum` must be a number"),
        ("{'exclusiveMinimum':true}", "must be a number"),
        ("{V4,'exclusiveMinimum':1}", "must be true or false"),
        ("{'multipleOf':0.0}", "must not be 0"),
        ("{'maximum':1e9999999999}", "exponent"),
        ("{'enum':'a'}", "`#/enum` must be an array"),
        ("{'title':null}", "`#/title` must be a string"),
        ("{'pattern':'(a'}", "not a regular expression"),
        ("{'patternProperties':{'*':{}}}", "nothing to repeat"),
        ("{V2020,'items':[{}]}", "`#/items` must be a schema"),
        ("{V2020,'$defs':{'a':{'type':1}}}", "`#/$defs/a/type`"),
        ("{'not':{'$ref':'#/a'}}", "`#/not/$ref` is `#/a`"),
        ("{'$ref':'#/definitions/a','$defs':{'a':{}}}", "neither"),
        ("{'$ref':'#a','default':{'$id':'#a'}}", "neither"),
        ("{'$ref':'file:///a.json'}", "add a reference"),
        ("{'$ref':'https://example.com/a.json'}", "add a reference"),
    ] {
        let error = parse(text, &[], STRICT).err().expect(text).to_string();
        assert!(error.contains(expected), "{text}: {error}");
        let stored = parse(text, &[], Checks::Lenient).unwrap();
        assert_eq!(rules(&stored, &stored), "", "{text}");
    }
}

#[test]
fn strict_parsing_takes_what_generators_write() {
    for text in [
        "true",
        "{'$schema':'https://example.com/dialect','x-tags':1}",
        "{V4,'minimum':0,'exclusiveMinimum':true,'$id':1}",
        "{V2020,'properties':{'id':{'type':'integer'},'$id':{},'$ref':{}}}",
        "{V2019,'items':[{}],'additionalItems':{'$recursiveRef':'#'}}",
        "{'definitions':{'unused':{'$ref':'#/nowhere'}}}",
        "{'$ref':'#','type':'ignored'}",
        "{'$ref':'http://json-schema.org/draft-07/schema#/definitions/stringArray'}",
        "{V2020,'$ref':'https://json-schema.org/draft/2020-12/meta/core'}",
        r"{'pattern':'^(?!a)[(\\]]\\p{Alpha}++\\Q(\\E'}",
        r"{'pattern':'^[(|*]\\(*[^]'}",
    ] {
        schema(text);
    }
}

#[test]
fn references_resolve_within_the_schema_and_its_imports() {
    let imports = [
        ("leaf.json", "{'type':'null'}"),
        ("dir/a.json", "{'$ref':'leaf.json'}"),
        ("dir/b.json", "{'$ref':'../leaf.json'}"),
        (
            "defs.json",
            "{'definitions':{'a':{'$ref':'#/b'}},'b':{'type':'null'}}",
        ),
        (
            "com.acme.Id",
            "{'$id':'urn:acme:id','type':'null','title':1}",
        ),
        ("https://h/x/c.json", "{'type':'null'}"),
    ];
    for text in [
        "{'$ref':'#/a~1b/~0/c%20d/1','a/b':{'~':{'c d':[0,{'type':'null'}]}}}",
        "{'$ref':'#/100%25','100%25':{'type':'null'}}",
        "{'$ref':'#/$defs/a','definitions':{'a':{'type':'null'}}}",
        "{'$ref':'#a','definitions':{'enum':{'$id':'#a','type':'null'}}}",
        "{V4,'$ref':'#a','definitions':{'b':{'id':'#a','type':'null'}}}",
        "{V2020,'$ref':'#a','$defs':{'b':{'$anchor':'a','type':'null'}}}",
        "{V2020,'$id':'https://h/r','$ref':'s','$defs':{'b':{'$id':'https://h/s','type':'null'}}}",
        "{V2020,'$ref':'s','a':false,'$defs':{'b':{'$id':'s','$ref':'#/a','a':{'type':'null'}}}}",
        "{'allOf':[{'$id':'label','allOf':[{'$ref':'#/a'}]}],'a':{'type':'null'}}",
        "{'$ref':'./leaf.json#'}",
        "{'$id':'https://h/x/r.json','allOf':[{'$ref':'leaf.json'}]}",
        "{'$id':'https://h/x/r.json','allOf':[{'$ref':'https://h/x/leaf.json'}]}",
        "{'$id':'https://h/y/r.json','allOf':[{'$ref':'../x/c.json'}]}",
        "{'$id':'urn:acme:r','allOf':[{'$ref':'com.acme.Id'}]}",
        "{'$ref':'urn:acme:id'}",
        "{'$ref':'dir/a.json'}",
        "{'$ref':'dir/b.json'}",
        "{'$ref':'defs.json#/definitions/a'}",
    ] {
        let it = parse(text, &imports, STRICT).unwrap_or_else(|error| panic!("{text}: {error}"));
        assert!(it.encode("null").is_ok(), "{text}");
        assert!(it.encode("1").is_err(), "{text}");
    }
}

#[test]
fn a_schema_can_be_shared_between_threads() {
    let _: &(dyn Send + Sync) = &schema("{}");
}
