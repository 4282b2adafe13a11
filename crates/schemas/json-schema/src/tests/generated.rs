//! Everyday changes of schemas in the styles of their generators.

use super::*;

/// Asserts the verdict on each edit of a schema, which replaces one text by another.
fn judge(old: &str, policy: Policy, edits: &[(&str, &str, Option<&str>)]) {
    for (from, to, problem) in edits {
        assert!(old.contains(from), "{from}");
        let found = change(old, &old.replace(from, to), policy);
        match problem {
            None => assert_eq!(found, Comparison::default(), "{to}"),
            Some(problem) => assert!(found.problems.concat().contains(&json(problem)), "{to}: {found:?}"),
        }
    }
}

#[test]
fn judges_changes_in_the_style_of_kafka_connect() {
    let old = "{'type':'object','title':'shop.Envelope','properties':{
        'after':{'connect.index':0,'oneOf':[{'type':'null'},{'type':'object','properties':{
            'id':{'type':'integer','connect.index':0,'connect.type':'int32'},
            'note':{'connect.index':1,'oneOf':[{'type':'null'},{'type':'string'}]},
            'any':{'oneOf':[{'type':'integer','connect.type':'int8'},
                            {'type':'integer','connect.type':'int64'}]}}}]},
        'op':{'type':'string','connect.index':1}}}";
    let column = "'age':{'oneOf':[{'type':'null'},{'type':'integer'}]},'id':";
    judge(
        old,
        Policy::Strict,
        &[
            ("int32", "int64", None),
            ("'op':{'type':'string',", "'op':{'oneOf':[{'type':'null'},{'type':'string'}],", None),
            ("'id':{'type':'integer'", "'id':{'type':'number'", None),
            ("'note':{'connect.index':1,'oneOf':[{'type':'null'},{'type':'string'}]},", "", None),
            ("'id':", column, Some("At /after, the reader")),
        ],
    );
    let retyped = ("{'type':'string'}]", "{'type':'number'}]", Some("At /after/note, no branch"));
    judge(old, Policy::Lenient, &[("'id':", column, None), retyped]);
}

#[test]
fn judges_changes_in_the_style_of_pydantic() {
    let old = "{'$defs':{'Color':{'enum':['red','blue'],'title':'Color','type':'string'},
        'Cat':{'properties':{'kind':{'const':'cat','type':'string'},'lives':{'type':'integer'}},
               'required':['kind','lives'],'type':'object'},
        'Dog':{'properties':{'kind':{'const':'dog','type':'string'}},'required':['kind'],'type':'object'}},
        'properties':{'color':{'allOf':[{'$ref':'#/$defs/Color'}],'default':'red'},
            'pet':{'discriminator':{'propertyName':'kind'},
                   'oneOf':[{'$ref':'#/$defs/Cat'},{'$ref':'#/$defs/Dog'}]},
            'parent':{'anyOf':[{'$ref':'#'},{'type':'null'}],'default':null}},
        'required':['pet'],'title':'Owner','type':'object'}";
    let fish = "'oneOf':[{'properties':{'kind':{'const':'fish'}},'required':['kind'],'type':'object'},";
    judge(
        old,
        Policy::Strict,
        &[
            ("'blue'", "'blue','green'", None),
            ("Color", "Colour", None),
            (
                "'allOf':[{'$ref':'#/$defs/Color'}]",
                "'anyOf':[{'$ref':'#/$defs/Color'},{'type':'null'}]",
                None,
            ),
            ("'oneOf':[", fish, None),
            ("['kind','lives']", "['kind']", None),
            (",'blue'", "", Some("allows the value 'blue'")),
            ("'integer'", "'string'", Some("At /pet/lives, the writer")),
            ("{'$ref':'#/$defs/Cat'},", "", Some("At /pet, no branch")),
        ],
    );
    judge(old, Policy::Lenient, &[("'lives':", "'name':{'type':'string','default':''},'lives':", None)]);
}

#[test]
fn judges_changes_in_the_style_of_jackson() {
    let old = "{'$schema':'http://json-schema.org/draft-07/schema#','title':'User','type':'object',
        'additionalProperties':false,'properties':{'age':{'type':'integer'},
            'home':{'oneOf':[{'type':'null','title':'Not included'},{'$ref':'#/definitions/Address'}]}},
        'required':['age'],
        'definitions':{'Address':{'type':'object','additionalProperties':false,'properties':{
            'zip':{'oneOf':[{'type':'null','title':'Not included'},{'type':'string'}]}}}}}";
    judge(
        old,
        Policy::Strict,
        &[
            ("'zip':", "'city':{'oneOf':[{'type':'null'},{'type':'string'}]},'zip':", None),
            ("'age':{'type':'integer'}", "'age':{'oneOf':[{'type':'null'},{'type':'integer'}]}", None),
            ("'required':['age'],", "", None),
            ("http://json-schema.org/draft-07/schema#", "https://json-schema.org/draft/2020-12/schema", None),
            ("'zip':", "'code':", Some("allows the property 'zip'")),
            ("['age']", "['age','home']", Some("requires the property 'home'")),
        ],
    );
}
