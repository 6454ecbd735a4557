use super::*;

/// Each line has two schemas, the rules that going from the first to the second breaks, and those of the way back.
fn check(table: &str) {
    for row in table.trim().lines() {
        let cells: Vec<_> = row.split('|').map(str::trim).collect();
        let (first, second) = (schema(cells[0]), schema(cells[1]));
        assert_eq!(rules(&first, &second), cells[2], "{row}");
        assert_eq!(rules(&second, &first), cells[3], "back: {row}");
    }
}

#[test]
fn scalars_may_only_widen() {
    check(
        "
        {'type':'integer'} | {'type':'number'} | | TYPE_NARROWED
        {'type':'null'} | {'type':'boolean'} | TYPE_CHANGED | TYPE_CHANGED
        {'type':'null'} | true | | TYPE_CHANGED
        false | {'type':'null'} | | TYPE_CHANGED
        {'type':'string','title':'a'} | {V2020,'type':'string','format':'date'} | |
        {'type':'string','connect.type':'bytes'} | {'type':'number','connect.type':'bytes'} | |
        {'maxLength':9} | {'maxLength':10} | | MAX_LENGTH_DECREASED
        {'minLength':1} | {'pattern':'a'} | PATTERN_ADDED | MIN_LENGTH_ADDED
        {'pattern':'a'} | {'pattern':'b'} | PATTERN_CHANGED | PATTERN_CHANGED
        {'minimum':-1} | {'minimum':-1.5} | | MINIMUM_INCREASED
        {'exclusiveMaximum':1} | {'exclusiveMaximum':2} | | EXCLUSIVE_MAXIMUM_DECREASED
        {'maximum':9223372036854775807} | {'maximum':9223372036854776000} | |
        {'multipleOf':0.3} | {'multipleOf':0.10} | | MULTIPLE_OF_EXPANDED
        {'multipleOf':1e999999999} | {'multipleOf':3} | MULTIPLE_OF_CHANGED | MULTIPLE_OF_CHANGED
        {'enum':[1,{'a':1,'b':2}]} | {'enum':[{'b':2,'a':1},null,1.0]} | | ENUM_ARRAY_NARROWED
        {'enum':[1]} | {'enum':['1']} | ENUM_ARRAY_CHANGED | ENUM_ARRAY_CHANGED
        {'const':null} | {'const':0} | ENUM_ARRAY_CHANGED | ENUM_ARRAY_CHANGED
        {'not':{'type':'number'}} | {'not':{'type':'integer'}} | | NOT_TYPE_EXTENDED
    ",
    );
}

#[test]
fn properties_follow_the_content_model() {
    check("
        {'type':'object'} | {'properties':{'a':{'type':'null'}}} | PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL |
        {'type':'object'} | {'properties':{'a':{'type':'null'}},'required':['a']} | REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL |
        {'type':'object'} | {'properties':{'a':true}} | |
        {'type':'object'} | {'additionalProperties':{}} | |
        {'type':'object'} | {'additionalProperties':false} | ADDITIONAL_PROPERTIES_REMOVED |
        {'type':'object'} | {'additionalProperties':{'type':'null'}} | ADDITIONAL_PROPERTIES_NARROWED |
        {'type':'object'} | {V2020,'unevaluatedProperties':false} | UNEVALUATED_PROPERTIES_REMOVED |
        {'additionalProperties':false} | {'additionalProperties':false,'properties':{'a':{}}} | | PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL
        {'additionalProperties':false} | {'additionalProperties':false,'properties':{'a':false}} | |
        {'additionalProperties':false} | {'properties':{'a':{}},'required':['a']} | REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL | PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL ADDITIONAL_PROPERTIES_REMOVED
        {V2020,'unevaluatedProperties':false} | {V2020,'unevaluatedProperties':false,'properties':{'a':{}}} | | PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL
        {'additionalProperties':{'type':'integer'}} | {'additionalProperties':{'type':'integer'},'properties':{'a':{'type':'number'}}} | | PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL TYPE_NARROWED
        {'patternProperties':{'^a\\\\d':{'type':'number'}}} | {'patternProperties':{'^a\\\\d':{'type':'number'}},'properties':{'a1':{'type':'integer'}}} | PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL TYPE_NARROWED |
        {'patternProperties':{'(?!b)':{'type':'null'}}} | {'patternProperties':{'(?!b)':{'type':'null'}},'properties':{'a':{'type':'null'}}} | | PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL
        {'properties':{'a':{}}} | {'properties':{'a':{}},'required':['a']} | REQUIRED_ATTRIBUTE_ADDED |
        {'properties':{'a':{}}} | {'properties':{'a':{'default':1}},'required':['a']} | |
        {'properties':{'a':{}}} | {'properties':{'a':{'$ref':'#/b'}},'required':['a'],'b':{'default':1}} | REQUIRED_ATTRIBUTE_ADDED |
        {'dependencies':{'a':['b']}} | {V2020,'dependentRequired':{'a':['c','b']}} | DEPENDENCY_ARRAY_EXTENDED |
        {'dependencies':{'a':['b']}} | {'dependencies':{'a':{}}} | DEPENDENCY_SCHEMA_ADDED | DEPENDENCY_ARRAY_ADDED
    ");
}

#[test]
fn items_follow_the_content_model() {
    check("
        {'type':'array'} | {'items':{'type':'null'}} | SCHEMA_ADDED |
        {'items':{'type':'integer'}} | {'items':{'type':'number'},'uniqueItems':true} | UNIQUE_ITEMS_ADDED | TYPE_NARROWED
        {'items':[{}]} | {'items':[{},{'type':'null'}]} | ITEM_ADDED_TO_OPEN_CONTENT_MODEL |
        {'items':[{}],'additionalItems':false} | {V2020,'prefixItems':[{},{}],'items':false} | | ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL
        {'items':[{}]} | {V2019,'items':[{}],'additionalItems':false} | ADDITIONAL_ITEMS_REMOVED |
        {V2020,'contains':{}} | {V2020,'contains':{},'minContains':2} | MIN_CONTAINS_INCREASED |
    ");
}

#[test]
fn alternatives_may_grow_and_constraints_may_shrink() {
    check("
        {'type':'string'} | {'type':['null','string']} | | TYPE_CHANGED
        {'type':['string','null']} | {'anyOf':[{'type':'null'},{'type':'string'}]} | |
        {'type':['string','null']} | {'type':['null','array','string']} | | SUM_TYPE_NARROWED
        {'oneOf':[{'const':1},{'const':2}]} | {'anyOf':[{'const':2},{'const':1},{'const':1}]} | | COMBINED_TYPE_CHANGED
        {'type':'string'} | {'allOf':[{'type':'string'}]} | |
        {'type':'string','enum':['a']} | {'type':'string'} | | TYPE_CHANGED
        {'type':'string','enum':['a']} | {'type':'string','enum':['a','b']} | | COMBINED_TYPE_SUBSCHEMAS_CHANGED ENUM_ARRAY_NARROWED
        {'allOf':[{'minimum':1}]} | {'allOf':[{'minimum':1},{'maximum':2}]} | PRODUCT_TYPE_EXTENDED |
        {'anyOf':[{'enum':[1]},{'enum':[2]}]} | {'anyOf':[{'enum':[1,2]},{'enum':[1]}]} | | COMBINED_TYPE_SUBSCHEMAS_CHANGED ENUM_ARRAY_NARROWED
    ");
}

#[test]
fn references_are_followed_through_chains_and_cycles() {
    check("
        {'type':'integer'} | {'$ref':'#/a','a':{'$ref':'#/b'},'b':{'type':'number'}} | | TYPE_NARROWED
        {'$ref':'#/a','a':{},'type':'null'} | {V2020,'$ref':'#/a','a':{},'type':'null'} | TYPE_CHANGED |
        {'items':{'$ref':'#'},'maxItems':1} | {'items':{'$ref':'#'},'maxItems':2} | | MAX_ITEMS_DECREASED
        {'items':{'$ref':'#'}} | {'items':{'items':{'$ref':'#'}}} | |
        {'anyOf':[{'$ref':'#'}]} | {'oneOf':[{'$ref':'#'}]} | |
    ");
}

#[test]
fn a_pair_that_relied_on_a_failed_cycle_fails_too() {
    let version = |limit: u32| {
        schema(&format!(
            "{{'properties':{{'x':{{'not':{{'not':{{'$ref':'#/a'}}}}}},'y':{{'not':{{'not':{{'$ref':'#/b'}}}}}}}},
              'a':{{'items':{{'$ref':'#/b'}},'maxItems':{limit}}},'b':{{'items':{{'$ref':'#/a'}}}}}}"
        ))
    };
    assert_eq!(
        rules(&version(2), &version(1)),
        "NOT_TYPE_EXTENDED NOT_TYPE_EXTENDED"
    );
    assert_eq!(rules(&version(1), &version(2)), "");
}

#[test]
fn a_change_in_an_import_is_found() {
    let version = |text| parse("{'items':{'$ref':'a'}}", &[("a", text)], STRICT).unwrap();
    let (old, new) = (version("{'type':'number'}"), version("{'type':'integer'}"));
    assert_eq!(rules(&old, &new), "TYPE_NARROWED");
}

#[test]
fn an_unresolved_reference_is_compatible_only_with_itself() {
    let stored = |text| parse(text, &[], Checks::Lenient).unwrap();
    let old = stored("{'items':{'$ref':'a'},'maxItems':1}");
    assert_eq!(rules(&old, &stored("{'items':{'$ref':'a'}}")), "");
    assert_eq!(
        rules(&old, &stored("{'items':{'$ref':'b'}}")),
        "TYPE_CHANGED"
    );
}

#[test]
fn descriptions_name_each_property_and_both_sides() {
    let version = |limit: u32| {
        schema(&format!(
            "{{'properties':{{'lines':{{'items':{{'properties':{{'a':{{'maxLength':{limit}}},'b':{{'maxLength':{limit}}}}}}}}}}}}}"
        ))
    };
    let found = version(10).incompatibilities(&version(20), Sides::FORWARD, &mut Steps::default());
    let found: Vec<_> = found
        .unwrap()
        .into_iter()
        .map(|it| it.description)
        .collect();
    let expected = ["a", "b"].map(|it| {
        format!(
            "Property `lines[].{it}` has `maxLength` 10 in the old schema, but 20 in the new schema"
        )
    });
    assert_eq!(found, expected);
}
