//! The compatibility results for changes of individual keywords.

use super::*;

/// Asserts for each row that the second schema reads the first, and that the reverse has the named problem.
fn widens(rows: &[(&str, &str, &str)]) {
    for (narrow, wide, problem) in rows {
        assert_eq!(change(narrow, wide, Policy::Strict), Comparison::default(), "{narrow} to {wide}");
        let problems = change(wide, narrow, Policy::Strict).problems;
        assert!(
            problems.iter().any(|text| text.contains(&json(problem))),
            "{wide} to {narrow}: {problems:?}"
        );
    }
}

#[test]
fn accepts_more_types_and_constants_but_not_fewer() {
    widens(&[
        ("{'type':'integer'}", "{'type':'number'}", "At the top level, the writer"),
        ("{'type':'string'}", "{'type':['string','null']}", "allows the type null"),
        ("{'type':'string'}", "true", "allows the type number"),
        ("false", "{'type':'null'}", "allows the type null"),
        ("{'enum':['a']}", "{'enum':['b','a']}", "allows the value 'b'"),
        ("{'const':1.0}", "{'enum':[1,{'a':1}]}", "allows the value {'a':1}"),
        (
            "{'enum':['ab','ac']}",
            "{'type':'string','pattern':'^a','maxLength':2}",
            "all values of the type string",
        ),
        (
            "{'enum':[2,4,9],'maximum':5}",
            "{'type':'integer','multipleOf':2,'minimum':2}",
            "'enum' or 'const'",
        ),
    ]);
}

#[test]
fn accepts_wider_bounds_but_not_narrower_ones() {
    widens(&[
        ("{'maxLength':3}", "{'maxLength':4}", "'maxLength': 3"),
        ("{'minLength':1}", "{'minLength':0}", "'minLength': 1"),
        ("{'pattern':'^a'}", "{}", "'pattern' ^a"),
        ("{'minimum':1}", "{'minimum':0.5}", "'minimum': 1"),
        ("{'exclusiveMaximum':1}", "{'maximum':1}", "'exclusiveMaximum': 1"),
        ("{D4,'minimum':1,'exclusiveMinimum':true}", "{'minimum':1}", "'exclusiveMinimum': 1"),
        ("{'multipleOf':6}", "{'multipleOf':3}", "'multipleOf': 6"),
        ("{'multipleOf':0.07}", "{'multipleOf':0.01}", "'multipleOf': 0.07"),
        ("{'type':'integer'}", "{'multipleOf':0.5}", "allows the type number"),
        ("{'minItems':2}", "{'minItems':1}", "'minItems': 2"),
        ("{'maxItems':1}", "{'maxItems':2,'uniqueItems':true}", "'maxItems': 1"),
        ("{'uniqueItems':true}", "{}", "'uniqueItems'"),
        ("{'required':['a']}", "{'minProperties':1}", "requires the property 'a'"),
        ("{'maxProperties':1}", "{'maxProperties':2}", "'maxProperties': 1"),
    ]);
    let problems = change("{'pattern':'^a'}", "{'pattern':'^b'}", Policy::Strict).problems;
    assert!(problems[0].contains("\"pattern\" ^b"));
}

#[test]
fn judges_properties_by_the_content_model() {
    const CLOSED: &str = "{'properties':{'a':{}},'additionalProperties':false}";
    const STRINGS: &str = "{'additionalProperties':{'type':'string'}}";
    const PREFIXED: &str = "{'patternProperties':{'^s_':{'type':'string'}},'additionalProperties':false}";
    widens(&[
        (
            CLOSED,
            "{'properties':{'a':{},'b':{'type':'null'}},'additionalProperties':false}",
            "allows the property 'b'",
        ),
        (CLOSED, "{'properties':{'a':{}}}", "allows additional properties"),
        (CLOSED, "{'maxProperties':1,'propertyNames':{'maxLength':1}}", "allows additional properties"),
        ("{'properties':{'a':{'type':'null'}}}", "{}", "compatibilityPolicy=LENIENT"),
        ("{'properties':{'a':false}}", "{'properties':{'a':true}}", "allows the property 'a'"),
        ("{'required':['a','b']}", "{'required':['a']}", "requires the property 'b'"),
        (STRINGS, "{'additionalProperties':{'type':['string','null']}}", "At /*, the writer"),
        (STRINGS, "{'additionalProperties':{'type':'string'},'properties':{'a':{}}}", "At /a, the writer"),
        (PREFIXED, STRINGS, "allows additional properties"),
        (
            PREFIXED,
            "{'patternProperties':{'^s_':{},'^i_':{'type':'integer'}},'additionalProperties':false}",
            "match ^i_",
        ),
        (PREFIXED, "{'properties':{'s_1':{'type':'string'},'i':{'type':'null'}}}", "allows the property 'i'"),
        ("{'propertyNames':{'maxLength':1}}", "{'propertyNames':{'maxLength':2}}", "'propertyNames'"),
        (
            "{D20,'allOf':[{'properties':{'a':{}}}],'unevaluatedProperties':false}",
            "{D20,'allOf':[{'properties':{'a':{},'b':{'type':'null'}}}],'unevaluatedProperties':false}",
            "allows the property 'b'",
        ),
        (
            "{'patternProperties':{'^(?!x)':{'type':'integer'}},'properties':{'a':{}}}",
            "{'patternProperties':{'^(?!x)':{'type':'number'}},'properties':{'a':{}}}",
            "allows the type number",
        ),
    ]);
}

#[test]
fn adds_a_property_to_an_open_object_only_when_lenient() {
    let old = "{'properties':{'o':{'type':'object','properties':{'a':{'type':'string'}}}}}";
    let with = |more: &str| old.replace("'string'}}", &format!("'string'}}{more}"));
    let added = with(",'b':{'type':'integer'}}");
    let problem = "At /o, the reader's schema adds the property \"b\". The writer's schema is open, so \
                   its data may have that property with any value. \
                   Set compatibilityPolicy=LENIENT to allow this.";
    assert_eq!(change(old, &added, Policy::Strict).problems, [problem]);
    assert_eq!(change(old, &added, Policy::Lenient), Comparison::default());
    assert_eq!(change(&added, old, Policy::Lenient), Comparison::default());
    assert_eq!(change(old, &with("},'additionalProperties':false"), Policy::Lenient), Comparison::default());
    let refused = [
        (old, old.replace("string", "integer")),
        (old, with(",'b':{}},'required':['b']")),
        ("{'additionalProperties':{'type':'string'}}", "{'additionalProperties':{'type':'null'}}".into()),
    ];
    for (old, new) in refused {
        assert!(!change(old, &new, Policy::Lenient).problems.is_empty(), "{new}");
    }
}

#[test]
fn warns_when_a_new_required_property_has_a_default() {
    let old = "{'additionalProperties':false}";
    for property in ["{'default':1}", "{'$ref':'#/$defs/a'}", "{'$ref':'#/$defs/b','default':1}"] {
        let definitions = "'$defs':{'a':{'default':1},'b':{}}";
        let new = format!("{{'properties':{{'a':{property}}},'required':['a'],{definitions}}}");
        let Comparison { problems, warnings } = change(old, &new, Policy::Strict);
        assert!(problems.is_empty() && warnings[0].contains("fill in its default"), "{new}");
    }
    assert!(!change(old, "{'properties':{'a':{}},'required':['a']}", Policy::Strict).problems.is_empty());
}

#[test]
fn judges_items_of_arrays_and_tuples() {
    const PAIR: &str = "{'items':[{'type':'integer'},{'type':'null'}],'additionalItems':false}";
    widens(&[
        ("{'items':{'type':'integer'}}", "{'items':{'type':'number'}}", "At /*, the writer"),
        ("{'items':[{},{'type':'null'}]}", "{'items':[{}]}", "At /1, the writer"),
        ("{'items':[{'type':'integer'}],'additionalItems':false}", PAIR, "an item at index 1"),
        (PAIR, "{'items':{'type':['integer','null']},'maxItems':2}", "At /0, the writer"),
        (PAIR, "{D20,'prefixItems':[{'type':'integer'},{'type':'null'}]}", "an item at index 2"),
        ("{D20,'unevaluatedItems':{'type':'integer'}}", "{'items':{'type':'number'}}", "At /*"),
        ("{'contains':{'type':'integer'}}", "{'contains':{'type':'number'}}", "'contains'"),
        (
            "{D20,'contains':{'const':1},'maxContains':1}",
            "{D20,'contains':{'const':1},'maxContains':2}",
            "'contains'",
        ),
    ]);
}

#[test]
fn judges_dependencies_and_conditions() {
    let condition = |then| format!("{{'if':{{'required':['a']}},'then':{{'required':{then}}},'else':false}}");
    widens(&[
        (
            "{'dependencies':{'a':['b','c']}}",
            "{D20,'dependentRequired':{'a':['b']}}",
            "dependency of the property 'a'",
        ),
        (
            "{'dependencies':{'a':{'maxProperties':1}}}",
            "{'dependencies':{'a':{'maxProperties':2}}}",
            "dependency",
        ),
        ("{'required':['b']}", "{'dependencies':{'a':['b']}}", "requires the property 'b'"),
        ("{'if':{'minimum':1},'then':{'maximum':5}}", "{}", "'if' and 'then'"),
        (&condition("['b','c']"), &condition("['b']"), "requires the property 'c'"),
        ("{'type':'null'}", "{'if':{'type':'null'},'else':{'minimum':1}}", "allows the type"),
        ("{'not':{'type':'number'}}", "{'not':{'type':'integer'}}", "'not'"),
        ("{'enum':['a','b']}", "{'not':{'enum':['c']}}", "'enum'"),
    ]);
    let with_default = "{'not':{'properties':{'a':{'default':1}},'required':['a']}}";
    assert!(!change(with_default, "{'not':{}}", Policy::Lenient).problems.is_empty());
}

#[test]
fn judges_branches_wherever_they_stand() {
    const STRING: &str = "{'type':'string'}";
    let tagged = |tag| format!("{{'type':'object','required':['t'],'properties':{{'t':{{'const':{tag}}}}}}}");
    let events = |count| format!("{{'oneOf':[{}]}}", list(count, tagged));
    widens(&[
        (STRING, "{'oneOf':[{'type':'null'},{'type':'string'}]}", "allows the type null"),
        (
            "{'anyOf':[{'type':'null'},{'type':'integer'}]}",
            "{'type':['null','number']}",
            "no branch of 'anyOf'",
        ),
        (
            "{'type':['null','string']}",
            "{'oneOf':[{'type':'string'},{'type':'null'},{'const':1}]}",
            "type integer",
        ),
        (
            "{'anyOf':[{'maxLength':1},{'minLength':5}]}",
            "{'anyOf':[{'minLength':4},{'maxLength':2}]}",
            "no branch",
        ),
        ("{'allOf':[{'minimum':1},{'maximum':2}]}", "{'allOf':[{'maximum':3}]}", "'minimum': 1"),
        (
            "{'allOf':[{'type':'string'},{'maxLength':1}]}",
            "{'type':'string','maxLength':2}",
            "'maxLength': 1",
        ),
        (&events(30), &events(31), "no branch of 'oneOf'"),
    ]);
}

#[test]
fn warns_when_branches_of_one_of_may_overlap() {
    let event = |name| format!("{{'type':'object','required':['{name}']}}");
    let events = |count| format!("{{'oneOf':[{}]}}", list(count, event));
    let Comparison { problems, warnings } = change(&events(2), &events(3), Policy::Strict);
    assert!(problems.is_empty() && warnings[0].contains("several branches"));
    assert!(!change(&events(3), &events(2), Policy::Strict).problems.is_empty());
}

#[test]
fn follows_cycles_of_references() {
    let tree =
        |kind| format!("{{'properties':{{'v':{{'type':'{kind}'}},'kids':{{'items':{{'$ref':'#'}}}}}}}}");
    let unrolled = tree("number").replace("{'$ref':'#'}", &tree("integer"));
    widens(&[
        (&tree("integer"), &tree("number"), "At /v, the writer"),
        (&tree("integer"), &unrolled, "At /v, the writer"),
        (&unrolled, &tree("number"), "At /kids/*/v, the writer"),
    ]);
}

#[test]
fn accepts_both_directions_when_the_meaning_stays() {
    let rows = [
        ("{'type':'string'}", "{'type':'string','format':'email','title':'A','default':'','x-pii':true}"),
        ("{'type':'boolean'}", "{'enum':[true,false]}"),
        ("{'type':'integer','exclusiveMinimum':0}", "{'type':'integer','minimum':1}"),
        ("{}", "{'properties':{'a':{'description':'any'}},'additionalProperties':true,'minItems':0}"),
        (
            "{'items':{'type':'null'}}",
            "{'items':{'$ref':'#/$defs/a'},'$defs':{'a':{'type':'null'},'unused':false}}",
        ),
    ];
    for (one, other) in rows {
        assert_eq!(change(one, other, Policy::Strict), Comparison::default(), "{other}");
        assert_eq!(change(other, one, Policy::Strict), Comparison::default(), "{other}");
    }
}
