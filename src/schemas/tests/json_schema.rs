//! JSON Schema's validity, identity and compatibility.

use super::Format::Json;
use super::*;

fn object(keywords: &str) -> String {
    let words = [
        ("CLOSED", "'additionalProperties':false"),
        ("INT", "{'type':'integer'}"),
        ("NUM", "{'type':'number'}"),
        ("STR", "{'type':'string'}"),
        ("V4", "'$schema':'http://json-schema.org/draft-04/schema#'"),
        ("V2020", "'$schema':'https://json-schema.org/draft/2020-12/schema'"),
        ("ANY", ""),
    ];
    words.iter().fold(format!("{{{keywords}}}"), |text, (word, meaning)| text.replace(word, meaning))
}

#[test]
fn key_order_counts_unless_normalized_and_numbers_keep_their_spelling() {
    let one = valid(Json, "{ 'minimum': 1.50, 'maximum': 123456789012345678901234567890 }");
    let other = valid(Json, "{'maximum':123456789012345678901234567890,'minimum':1.50}");
    assert_eq!(one.text(false), r#"{"minimum":1.50,"maximum":123456789012345678901234567890}"#);
    assert_ne!(one.identity(false), other.identity(false));
    assert_eq!((one.identity(true), one.text(true)), (other.identity(true), other.text(false)));
}

#[test]
fn a_keyword_that_breaks_its_draft_is_invalid_with_its_path() {
    assert_invalid(Json, &object("'properties':{'a':{'type':'int'}}"), "/properties/a/type must be");
    assert_invalid(Json, &object("V2020,'exclusiveMinimum':true"), "must be a number");
    assert_invalid(Json, &object("'exclusiveMinimum':'0'"), "must be a number");
    assert_invalid(Json, &object("V2020,'items':[INT]"), "/items must be a schema");
    assert_invalid(Json, &object("'pattern':'(a'"), "regular expression");
    assert_invalid(Json, &object("'multipleOf':0"), "above 0");
    assert_invalid(Json, &object("'$ref':'#/definitions/a'"), "not found");
    assert_invalid(Json, "[]", "must be an object");
    assert!(Schema::parse(Json, r#"{"required":true}"#, &[], Checks::Lenient).is_ok());
}

#[test]
fn changes_of_scalars_get_their_rule_and_path() {
    let table = "
        'type':'integer' => 'type':['number','null'],'title':'t','format':'f','connect.index':1 => ok
        'type':'number' => 'type':'integer' => TYPE_NARROWED /type
        'const':1.0 => 'enum':[1,2],'type':'integer','maximum':1 => ok
        'enum':[1,2] => 'enum':[1] => ENUM_NARROWED /enum
        'maximum':9223372036854775807 => 'maximum':9223372036854775806 => BOUND_NARROWED /maximum
        'minimum':-1.5 => 'minimum':-2e1,'minLength':0 => ok
        'minimum':0 => 'exclusiveMinimum':0 => BOUND_NARROWED /exclusiveMinimum
        V4,'type':'integer','minimum':0,'exclusiveMinimum':true => 'minimum':1,'maxLength':1 => ok
        'multipleOf':0.3 => 'multipleOf':0.1 => ok
        'multipleOf':10 => 'multipleOf':4 => MULTIPLE_OF_CHANGED /multipleOf
        'pattern':'^(?!a)' => ANY => ok
        'pattern':'a' => 'pattern':'a|b' => KEYWORD_CHANGED /pattern";
    assert_changes(Json, object, table);
}

#[test]
fn changes_of_objects_and_arrays_get_their_rule_and_path() {
    let table = "
        ANY => 'properties':{'a':INT,'b':{}} => PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL /properties/a
        CLOSED => 'properties':{'a':INT},CLOSED => ok
        'properties':{'a':INT},CLOSED => CLOSED => PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL /properties/a
        ANY => CLOSED => ADDITIONAL_PROPERTIES_REMOVED /additionalProperties
        'patternProperties':{'^a':INT} => 'properties':{'ab':NUM} => ok
        'patternProperties':{'^a':INT},CLOSED => 'patternProperties':{'^a':INT,'^b':STR},CLOSED => ok
        'properties':{'a':INT},CLOSED => 'patternProperties':{'(?=a)':STR} => TYPE_NARROWED /properties/a/type
        'required':['a'] => 'required':['a','b'] => REQUIRED_PROPERTY_ADDED /required
        ANY => 'required':['a'],'properties':{'a':{'default':1}} => ok
        'dependencies':{'a':['b','c']} => V2020,'dependentRequired':{'a':['b']} => ok
        ANY => 'dependencies':{'a':['b']} => DEPENDENCY_ADDED /dependencies/a
        'items':NUM => 'items':INT => TYPE_NARROWED /items/type
        'items':[INT],'additionalItems':false => V2020,'prefixItems':[NUM,STR] => ok
        'items':[INT] => 'items':[INT,STR] => ITEM_ADDED_TO_OPEN_CONTENT_MODEL /items/1
        'items':[INT] => 'items':[INT],'additionalItems':false => ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL /items/1
        V2020,'allOf':[{'properties':{'a':{}}}],'unevaluatedProperties':false
            => V2020,'allOf':[{}],'unevaluatedProperties':false => KEYWORD_CHANGED /unevaluatedProperties";
    assert_changes(Json, object, table);
}

#[test]
fn changes_of_combined_and_recursive_schemas_get_their_rule_and_path() {
    let table = "
        'type':['integer','string'] => 'oneOf':[STR,NUM] => ok
        'anyOf':[STR,INT] => 'type':['integer','string'] => ok
        'anyOf':[STR,NUM] => 'anyOf':[STR,INT] => MISSING_UNION_BRANCH /anyOf
        'allOf':[INT,{'minimum':1}] => 'allOf':[{'minimum':0},{'maximum':9}] => BOUND_NARROWED /allOf/1/maximum
        'not':{'minimum':1} => 'not':{'minimum':2} => ok
        'not':{'minimum':2} => 'not':{'minimum':1} => NOT_WIDENED /not
        'if':INT,'then':{'minimum':1} => 'if':NUM,'then':{'minimum':1} => KEYWORD_CHANGED /if
        'items':{'$ref':'#'},'maxItems':1 => 'items':{'items':{'$ref':'#'}},'maxItems':2 => ok
        'type':'string' => '$ref':'#/$defs/a~1%20b','$defs':{'a/ b':INT} => TYPE_NARROWED /type
        'type':'string' => V2020,'$ref':'#a','$defs':{'x':{'$anchor':'a','type':'null'}} => TYPE_NARROWED /type
        ANY => '$ref':'http://json-schema.org/draft-07/schema#' => KEYWORD_CHANGED /$ref";
    assert_changes(Json, object, table);
}

#[test]
fn without_a_stated_draft_each_keyword_has_the_meaning_of_its_own() {
    let table = "
        'prefixItems':[STR] => 'prefixItems':[INT] => TYPE_NARROWED /prefixItems/0/type
        'prefixItems':[INT],'items':false => 'items':[NUM,STR] => ok
        'minimum':0 => 'minimum':0,'exclusiveMinimum':true => BOUND_NARROWED /minimum
        'maximum':1,'exclusiveMaximum':true => 'exclusiveMaximum':1 => ok
        'const':1 => 'const':2,'minimum':0,'exclusiveMinimum':false => ENUM_NARROWED /const
        ANY => 'dependentRequired':{'a':['b']} => DEPENDENCY_ADDED /dependentRequired/a
        ANY => 'unevaluatedProperties':false => ADDITIONAL_PROPERTIES_REMOVED /additionalProperties
        'contains':INT => 'contains':INT,'minContains':2 => KEYWORD_CHANGED /contains
        'type':'string' => '$ref':'#/$defs/s','maxLength':1,'$defs':{'s':STR} => BOUND_NARROWED /maxLength
        'type':'string' => '$ref':'#/definitions/s','maxLength':1,'definitions':{'s':STR} => ok
        'type':'string' => '$ref':'#a','$defs':{'x':{'$anchor':'a','type':'null'}} => TYPE_NARROWED /type
        'type':'string' => '$ref':'#a','definitions':{'x':{'id':'#a','type':'null'}} => TYPE_NARROWED /type
        'prefixItems':[STR] => 'prefixItems':[INT],'deprecated':'soon' => TYPE_NARROWED /prefixItems/0/type
        'examples':{} => '$defs':{'unused':{'$ref':'gone.json'}} => ok
        ANY => '$schema':'http://json-schema.org/draft-07/schema#','prefixItems':[INT] => ok";
    assert_changes(Json, object, table);
}

#[test]
fn a_verdict_that_rests_on_a_failed_assumption_is_forgotten() {
    let definitions = "'$defs':{'a':{'items':{'properties':{'b':{'$ref':'#/$defs/b'},'z':LEAF}}},\
        'b':{'properties':{'a':{'$ref':'#/$defs/a'}}}},\
        'properties':{'first':FIRST,'second':{'$ref':'#/$defs/b'}}";
    let schema = |leaf, first| valid(Json, &object(&definitions.replace("LEAF", leaf).replace("FIRST", first)));
    let (reader, writer) =
        (schema("INT", "{'anyOf':[{'$ref':'#/$defs/a'},{}]}"), schema("NUM", "{'$ref':'#/$defs/a'}"));
    assert_eq!(findings(&reader, &writer), "TYPE_NARROWED /properties/second/properties/a/items/properties/z/type");
}

#[test]
fn a_schema_that_two_references_share_is_compared_under_any_id() {
    for id in ["", "'$id':'https://example.com/x/order.json',", "'$id':'urn:example:order',"] {
        let [old, new] = ["NUM", "INT"].map(|leaf| {
            let (shared, user) = (object(&format!("'definitions':{{'n':{leaf}}}")), "{'$ref':'s.json#/definitions/n'}");
            let text = object(&format!("{id}'items':[{{'$ref':'./a.json'}},{{'$ref':'sub/b.json'}}]"));
            parse(Json, &text, &[("s.json", &shared), ("a.json", user), ("sub/b.json", user)]).unwrap()
        });
        assert_eq!(findings(&old, &new), "");
        assert_eq!(findings(&new, &old), "TYPE_NARROWED /items/0/type, TYPE_NARROWED /items/1/type");
    }
}
