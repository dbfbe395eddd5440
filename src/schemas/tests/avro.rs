//! Avro's validity, identity and compatibility.

use super::Format::Avro;
use super::*;

/// Wraps fields into a record, and leaves a whole schema as it is.
fn record(text: &str) -> String {
    if text.starts_with("{'name'") { format!("{{'type':'record','name':'R','fields':[{text}]}}") } else { text.into() }
}

#[test]
fn spellings_of_names_and_primitives_share_an_identity() {
    for (one, other) in [
        ("'string'", "{'type':'string'}"),
        (
            "{'type':'fixed','name':'a.F','size':1,'aliases':['G']}",
            "{'aliases':['a.G'],'size':1,'namespace':'a','name':'F','type':'fixed'}",
        ),
        (
            "{'name':'a','type':'float','default':1}",
            "{'name':'a','type':'float','default':1.0,'doc':null,'order':'ascending'}",
        ),
    ] {
        assert_eq!(valid(Avro, &record(one)).identity(false), valid(Avro, &record(other)).identity(false), "{other}");
    }
}

#[test]
fn docs_defaults_and_properties_change_the_identity() {
    let types =
        ["'int'", "'int','doc':'d'", "'int','default':1", "'int','default':2", "{'type':'int','connect.name':'n'}"];
    let identities = types.map(|rest| valid(Avro, &record(&format!("{{'name':'a','type':{rest}}}"))).identity(true));
    assert_eq!(std::collections::BTreeSet::from(identities).len(), types.len());
}

#[test]
fn invalid_names_and_defaults_pass_only_lenient_checks() {
    for (field, reason) in [
        ("{'name':'a-b','type':'int'}", "does not match"),
        ("{'name':'a','type':'int','default':null}", "field \"a\": the default null"),
    ] {
        assert_invalid(Avro, &record(field), reason);
        assert!(Schema::parse(Avro, &record(field).replace('\'', "\""), &[], Checks::Lenient).is_ok());
    }
}

#[test]
fn malformed_types_are_invalid() {
    assert_invalid(Avro, "{'type':", "line 1 column 8");
    assert_invalid(Avro, "{'type':'map','values':'int','a':9223372036854775808}", "64 bits");
    assert_invalid(Avro, &record("{'name':'a','type':'R','default':{}}"), "inside its own definition");
    assert_invalid(Avro, "'Other'", "not defined");
    assert_invalid(Avro, "['int',{'type':'int'}]", "int twice");
    assert_invalid(Avro, "[['int']]", "contains a union");
    assert_invalid(Avro, &record("{'name':'a','type':{'type':'fixed','name':'R','size':1}}"), "two different");
    assert_invalid(Avro, &record("{'name':'a','type':'int'},{'name':'a','type':'int'}"), "occurs twice");
}

#[test]
fn changes_get_their_rule_and_path() {
    let table = "
        'int' => 'double' => ok
        'long' => 'int' => TYPE_MISMATCH /
        'bytes' => ['null','string'] => ok
        ['null','int'] => ['int','string'] => MISSING_UNION_BRANCH /
        {'type':'map','values':'long'} => [{'type':'map','values':'int'}]
            => MISSING_UNION_BRANCH /, TYPE_MISMATCH /0/values
        {'name':'a','type':'int'} => {'name':'b','type':'int','default':1} => ok
        {'name':'a','type':'int'} => {'name':'b','type':'int','aliases':['a']} => ok
        {'name':'a','type':'int'} => {'name':'b','type':'int'} => READER_FIELD_MISSING_DEFAULT_VALUE /fields/0
        {'name':'a','type':'int'},{'name':'b','type':'int'} => {'name':'b','type':'int','aliases':['a']}
            => AMBIGUOUS_FIELD_ALIAS /fields/0
        {'type':'fixed','name':'a.F','size':1} => {'type':'fixed','name':'b.F','size':2} => FIXED_SIZE_MISMATCH /size
        {'type':'fixed','name':'a.F','size':1} => {'type':'fixed','name':'a.G','size':1,'aliases':['F']} => ok
        {'type':'fixed','name':'a.F','size':1} => {'type':'fixed','name':'b.G','size':1,'aliases':['F']}
            => NAME_MISMATCH /name
        {'type':'enum','name':'E','symbols':['A']} => {'type':'enum','name':'E','symbols':['B'],'default':'B'} => ok
        {'type':'enum','name':'E','symbols':['A']} => {'type':'enum','name':'E','symbols':['B']}
            => MISSING_ENUM_SYMBOLS /symbols
        {'name':'a','type':['int','R']} => {'name':'a','type':['R','long']} => ok
        {'name':'a','type':['R']},{'name':'b','type':'long'} => {'name':'a','type':['R']},{'name':'b','type':'int'}
            => TYPE_MISMATCH /fields/1/type";
    assert_changes(Avro, record, table);
}

#[test]
fn a_type_that_two_references_share_is_compared() {
    let [old, new] = [1, 2].map(|size| {
        let shared = format!("{{'type':'fixed','name':'n.S','size':{size}}}");
        let [a, b] = ["A", "B"].map(|name| record("{'name':'s','type':'S'}").replace('R', &format!("n.{name}")));
        let text = record("{'name':'a','type':'n.A'},{'name':'b','type':'n.B'}");
        parse(Avro, &text, &[("n.S", &shared), ("n.A", &a), ("again", &shared), ("n.B", &b)]).unwrap()
    });
    assert_eq!(findings(&old, &old), "");
    assert_eq!(findings(&new, &old), "FIXED_SIZE_MISMATCH /fields/0/type/fields/0/type/size");
}
