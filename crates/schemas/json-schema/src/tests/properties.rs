//! Properties of random schemas, changes and payloads.

use ottla_schema_format::Form;
use proptest::prelude::*;

use super::{random::Random, size::sized, *};

/// Numbers that a double holds exactly enough to print them again.
const NUMBER: &str = r"-?(0|[1-9][0-9]{0,3})(\.[0-9]{1,9})?([eE]-?[0-9])?";
/// Strings of characters that are special in patterns and URIs.
const ODD: &str = r"[a1ö^$.*+?|(){}\[\]\\dbcpuQ<:,/#%-]{0,12}";

/// Returns the next random document that is a valid schema, skipping those with a cycle of in-place
/// references.
fn next_schema(random: &mut Random) -> (Value, JsonSchema) {
    loop {
        let document = random.document();
        match JsonSchema::parse(&document.to_string(), &[]) {
            Ok(parsed) => return (document, parsed),
            Err(error) => assert!(error.0.contains("lead to each other"), "{document}: {error}"),
        }
    }
}

fn oracle(document: &Value) -> Oracle {
    let mut document = document.clone();
    // Draft 7 ignores all keywords beside `$ref`, but boon applies those that are newer than draft 4.
    if document.get("$schema").is_none() {
        remove_beside_references(&mut document);
    }
    Oracle::new(Oracle::QUICK, &document.to_string()).unwrap()
}

fn remove_beside_references(schema: &mut Value) {
    match schema {
        Value::Object(keywords) if keywords.contains_key("$ref") => keywords.retain(|key, _| key == "$ref"),
        Value::Object(members) => members.values_mut().for_each(remove_beside_references),
        Value::Array(items) => items.iter_mut().for_each(remove_beside_references),
        _ => {}
    }
}

/// Applies a few random changes to a schema, and asserts in both directions that a reader which is reported
/// as compatible accepts every sample value that the writer accepts. Returns the number of compatible changes
/// after which the reader accepts more sample values than the writer.
///
/// The only changes that are exempt are the two that pass with a warning: a required property with a default,
/// and branches of `oneOf` that may overlap.
fn judge_changes(seed: u64) -> usize {
    let mut random = Random::new(seed);
    let (mut document, mut parsed) = next_schema(&mut random);
    let values: Vec<_> = (0..40).map(|_| random.value(2)).collect();
    let fits = |document: &Value| {
        let oracle = oracle(document);
        values.iter().map(|value| oracle.accepts(value)).collect::<Vec<_>>()
    };
    let mut fitted = fits(&document);
    let mut widened = 0;
    for _ in 0..3 {
        let mut changed = document.clone();
        random.change(&mut changed);
        let Ok(other) = JsonSchema::parse(&changed.to_string(), &[]) else { continue };
        let old = (document, parsed, fitted);
        let new = (changed.clone(), other, fits(&changed));
        for (reader, writer) in [(&old, &new), (&new, &old)] {
            if reader.1.can_read(&writer.1, Policy::Strict) == Comparison::default() {
                let lost = (0..values.len()).find(|at| writer.2[*at] && !reader.2[*at]).map(|at| &values[at]);
                assert_eq!(lost, None, "\nwriter {}\nreader {}", writer.0, reader.0);
                widened += usize::from(reader.2 != writer.2);
            }
        }
        (document, parsed, fitted) = new;
    }
    widened
}

/// Returns a text with a few pieces replaced.
fn corrupted(text: &str, random: &mut Random) -> String {
    const PIECES: [&str; 14] = [
        "",
        "1e999",
        "-1",
        "0.1",
        "null",
        "[]",
        "{}",
        "\"#\"",
        "\"$ref\"",
        "\"$id\"",
        "\"%ö/~\"",
        "\"(?\"",
        "\"\\\\\"",
        "\"",
    ];
    let mut pieces: Vec<_> =
        text.split_inclusive([':', ',', '{', '}', '[', ']']).map(str::to_owned).collect();
    for _ in 0..=random.below(2) {
        let at = random.below(pieces.len());
        let end = pieces[at].pop().unwrap_or(' ');
        pieces[at] = format!("{}{end}", random.pick(&PIECES));
    }
    pieces.concat()
}

/// Shrinking is disabled, because a smaller seed does not produce a smaller schema.
fn config() -> ProptestConfig {
    let default = ProptestConfig::default();
    ProptestConfig { cases: sized(default.cases / 4, default.cases * 8), max_shrink_iters: 0, ..default }
}

#[test]
fn random_changes_often_widen_a_schema() {
    assert!((0..40).map(judge_changes).sum::<usize>() >= 10);
}

#[test]
fn oracle_ignores_const_beside_a_reference_in_draft_7() {
    judge_changes(11_932_454_685_050_042_687);
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn old_data_fits_when_a_change_is_accepted(seed: u64) {
        judge_changes(seed);
    }

    #[test]
    fn printed_schema_parses_to_the_same_and_reads_itself(seed: u64, number in NUMBER) {
        let (document, _) = next_schema(&mut Random::new(seed));
        let text = format!("{{ \"z\": {number}, {}", &format!("{document:#}")[1..]);
        let parsed = JsonSchema::parse(&text, &[]).unwrap();
        for form in [Form::Stored, Form::Normalized] {
            let printed = parsed.print(form);
            let again = JsonSchema::parse(&printed, &[]).unwrap();
            prop_assert_eq!(&again.print(form), &printed);
            prop_assert_eq!(again.can_read(&parsed, Policy::Strict), Comparison::default());
            prop_assert_eq!(parsed.can_read(&again, Policy::Lenient), Comparison::default());
            let mut members: serde_json::Map<_, _> = serde_json::from_str(&printed).unwrap();
            prop_assert_eq!(members.remove("z").unwrap().as_f64(), number.parse().ok());
            prop_assert_eq!(&Value::from(members), &document);
        }
    }

    /// The random schemas avoid the known differences: decimal divisors, and `dependencies` in later drafts.
    #[test]
    fn check_agrees_with_boon_on_the_written_schema(seed: u64) {
        let mut random = Random::new(seed);
        let (document, parsed) = next_schema(&mut random);
        let oracle = oracle(&document);
        for value in (0..12).map(|_| random.value(2)) {
            let outcome = parsed.check(&[], value.to_string().as_bytes());
            prop_assert_eq!(outcome.is_ok(), oracle.accepts(&value), "{} {} {:?}", document, value, outcome);
        }
    }

    #[test]
    fn nothing_panics_when_text_is_corrupt(seed: u64, bytes: Vec<u8>, odd in ODD) {
        let mut random = Random::new(seed);
        let (document, whole) = next_schema(&mut random);
        let texts = [
            corrupted(&document.to_string(), &mut random),
            String::from_utf8_lossy(&bytes).into_owned(),
            serde_json::json!({ "$id": odd, "not": { "$ref": odd } }).to_string(),
            serde_json::json!({ "pattern": odd, "patternProperties": { &odd: {} } }).to_string(),
        ];
        for parsed in texts.iter().filter_map(|text| JsonSchema::parse(text, &[]).ok()) {
            parsed.can_read(&whole, Policy::Strict);
            whole.can_read(&parsed, Policy::Lenient);
            let _ = parsed.decode(&[], &bytes, 100);
            let _ = parsed.encode(&[], &corrupted(&random.value(2).to_string(), &mut random));
            if let Err(error) = parsed.check(&[], br#""a""#) {
                prop_assert!(error.0.contains("does not fit"), "{:?}: {}", parsed, error);
            }
        }
    }
}
