//! Gives this module's verdicts to `compat-tests/schemas`, which compares them with those of other programs.

use serde_json::{Value, json};

use super::*;

#[derive(serde::Deserialize)]
struct Pair {
    format: String,
    old: String,
    new: String,
}

fn verdict(pair: &Pair) -> Value {
    let format = Format::from_name(&pair.format).unwrap();
    let [old, new] = [&pair.old, &pair.new].map(|text| Schema::parse(format, text, &[], Checks::Strict));
    let mut verdict = json!({"errors": ([&old, &new].map(|side| side.as_ref().err().map(Error::to_string)))});
    if let Ok(new) = &new {
        assert!(new.weight() > new.text(false).len());
        // protoc refuses a map entry that is spelled out.
        verdict["text"] = json!(new.with_short_maps().unwrap_or(new.text(false)));
        verdict["serialized"] = json!(new.serialized());
        let again = Schema::parse(format, new.text(true), &[], Checks::Strict);
        assert_eq!(
            again.map(|again| [again.spelling(false), again.identity(true)]),
            Ok([new.spelling(true), new.identity(true)]),
            "{}",
            pair.new
        );
    }
    if let (Ok(old), Ok(new)) = (&old, &new) {
        let found = new.incompatibilities(old, &mut Budget::default());
        let found = found.unwrap_or_else(|error| panic!("{error}: {} and {}", pair.old, pair.new));
        verdict["findings"] = found.iter().map(|one| json!([one.rule, one.path])).collect();
        verdict["same"] = json!(in_any_spelling(old) == in_any_spelling(new));
    }
    verdict
}

#[test]
#[ignore = "compat-tests/schemas generates its input"]
fn generated_pairs_get_verdicts_and_stable_normal_forms() {
    on_parser_stack(|| {
        let path = std::env::var("SCHEMA_PAIRS").expect("SCHEMA_PAIRS names the input");
        let pairs: Vec<Pair> = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        std::fs::write(path + ".verdicts", pairs.iter().map(verdict).collect::<Value>().to_string()).unwrap();
    });
}
