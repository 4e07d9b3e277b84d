//! What a scramble keeps, and what it hides.

use holdfast_types::mask::MaskSecret;
use proptest::prelude::*;
use std::collections::BTreeSet;

use super::*;

fn mask_with(secret: u8, value_type: &ValueType, value: &[u8]) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    let mut masker = ValueMasker::new(MaskSecret([secret; 32]), true);
    let own = ColumnType::of(value_type.clone());
    masker
        .scramble(&own, &JsonMask::default(), value, &mut out)
        .map(|()| out)
}

fn mask(value_type: &ValueType, value: &[u8]) -> Vec<u8> {
    mask_with(1, value_type, value).expect("a value")
}

fn mask_text(value_type: &ValueType, text: &str) -> String {
    String::from_utf8(mask(value_type, text.as_bytes())).expect("text")
}

fn encode_numeric(text: &str) -> Vec<u8> {
    let mut out = Vec::new();
    Decimal::parse(text)
        .and_then(|number| number.encode(&mut out))
        .expect(text);
    out
}

#[test]
fn short_codes_small_integers_and_days_stay_apart() {
    let codes = (0..10_000).map(|code| mask_text(&ValueType::Text, &format!("{code:04}")));
    assert_eq!(codes.collect::<BTreeSet<_>>().len(), 10_000);
    let integers =
        (i16::MIN..=i16::MAX).map(|number| mask(&ValueType::Integer(2), &number.to_be_bytes()));
    assert_eq!(integers.collect::<BTreeSet<_>>().len(), 65_536);
    let days = (-800_i32..800).map(|day| mask(&ValueType::Date, &day.to_be_bytes()));
    assert_eq!(days.collect::<BTreeSet<_>>().len(), 1600);
}

#[test]
fn another_secret_gives_other_masks() {
    for text in [
        "Ada Lovelace",
        "a long text that has more than thirty-two letters",
    ] {
        let [first, second] =
            [1, 2].map(|secret| mask_with(secret, &ValueType::Text, text.as_bytes()));
        assert_ne!(first, second);
        assert_ne!(first.as_deref(), Some(text.as_bytes()));
    }
}

#[test]
fn json_keeps_its_keys_and_masks_as_columns_do() {
    let json = r#"{"name" : "Ada", "notes": ["a\n\"b\": \u00e9", -12345, 1.50, 2e9, true, null], "x": "\ud800"}"#;
    let masked: serde_json::Value =
        serde_json::from_str(&mask_text(&ValueType::Json, json)).expect("JSON");
    assert_eq!(masked["name"], mask_text(&ValueType::Text, "Ada"));
    assert_eq!(
        masked["notes"][0],
        mask_text(&ValueType::Text, "a\n\"b\": é")
    );
    let number = masked["notes"][1].as_i64().expect("a number");
    assert_eq!(
        mask(&ValueType::Integer(8), &(-12_345_i64).to_be_bytes()),
        number.to_be_bytes()
    );
    assert_eq!(masked["notes"][4], true);
}

#[test]
fn addresses_differ_in_case_as_their_originals_do() {
    let [lower, upper, other] = ["ada@x.org", "Ada@x.org", "bob@x.org"].map(|text| {
        let mut out = Vec::new();
        let mut masker = ValueMasker::new(MaskSecret([1; 32]), true);
        masker.make_address(&ColumnType::of(ValueType::Text), text.as_bytes(), &mut out);
        assert_eq!(out, mask(&ValueType::Text, text.as_bytes()));
        String::from_utf8(out).expect("text")
    });
    assert!(lower != upper && lower == upper.to_lowercase() && lower != other);
    assert_eq!(lower.len(), ADDRESS_LENGTH);
}

#[test]
fn a_form_in_a_text_gets_the_mask_of_its_own_column() {
    let uuid = "c4ca4238-a0b9-4382-8dcc-509a6f75849b"
        .parse::<uuid::Uuid>()
        .expect("a UUID");
    let own = uuid::Uuid::from_slice(&mask(&ValueType::Uuid, uuid.as_bytes())).expect("a UUID");
    let noon = count_micros(jiff::civil::date(2026, 1, 31).at(12, 0, 0, 0)).expect("a time");
    let moved = i64::from_be_bytes(
        mask(&ValueType::Timestamp, &noon.to_be_bytes())
            .try_into()
            .expect("8 bytes"),
    );
    let time: jiff::Timestamp = mask_text(&ValueType::Text, "2026-01-31T13:00:00+01:00")
        .parse()
        .expect("a time");
    assert_eq!(
        count_micros(jiff::tz::TimeZone::UTC.to_datetime(time)),
        Some(moved)
    );
    assert_eq!(
        mask_text(&ValueType::Text, &uuid.to_string()),
        own.to_string()
    );
    for form in [
        &uuid.to_string(),
        "ada@x.org",
        "+49 170 1234567",
        "2026-01-31",
        "192.0.2.77",
        "https://shop.example:8443",
    ] {
        let alone = mask_text(&ValueType::Text, form);
        let inside = mask_text(&ValueType::Text, &format!("Ask ({form}) again"));
        assert!(
            alone != *form && inside.contains(&alone) && !inside.contains("again"),
            "{inside}"
        );
    }
    let url = mask_text(&ValueType::Text, "https://ann:pw@shop.example:8443/a%C3%BC");
    assert!(
        url.starts_with("https://") && url.contains(".invalid:8443/") && !url.contains("shop"),
        "{url}"
    );
    assert!(mask_text(&ValueType::Text, "+491701234567").starts_with("+49"));
}

#[test]
fn a_text_never_outgrows_its_column() {
    let own = ColumnType {
        modifiers: vec![12],
        ..ColumnType::of(ValueType::Text)
    };
    let mut out = Vec::new();
    ValueMasker::new(MaskSecret([1; 32]), true).scramble(
        &own,
        &JsonMask::default(),
        b"ada@x.org",
        &mut out,
    );
    assert!(out.len() == 9 && out != b"ada@x.org");
}

#[test]
fn yaml_and_xml_keep_their_syntax() {
    let yaml = mask_text(
        &ValueType::Text,
        "--- !ruby/hash:Set\n:sort:\n- :name\nnote: \"Ada\\n\"\nopen: true\n",
    );
    assert!(
        yaml.starts_with("--- !ruby/hash:Set\n:sort:\n- :name\nnote: \"")
            && yaml.ends_with("\"\nopen: true\n")
            && !yaml.contains('\\'),
        "{yaml}"
    );
    let html = mask_text(&ValueType::Text, "<p>Lovelace<br></p>");
    assert!(
        html.starts_with("<p>") && html.ends_with("<br></p>") && !html.contains("Lovelace"),
        "{html}"
    );
    assert_eq!(mask_text(&ValueType::Text, "FREQ=WEEKLY"), "FREQ=WEEKLY");
    let job = mask_text(
        &ValueType::Text,
        "---\njob_class: Mail::Job\nat: 2026-01-31 12:00:01 Z\n",
    );
    assert!(
        job.starts_with("---\njob_class: Mail::Job\nat: 202") && job.ends_with(" Z\n"),
        "{job}"
    );
    let xml = mask_text(
        &ValueType::Xml,
        "<p xmlns='urn:x' by='Ada'>Ada &amp; <!-- Ada --><![CDATA[Ada]]></p>",
    );
    assert!(
        xml.starts_with("<p xmlns='urn:x' by=\"") && xml.ends_with("]]></p>"),
        "{xml}"
    );
    assert!(!yaml.contains("Ada") && !xml.contains("Ada"));
}

proptest! {
    #[test]
    fn json_stays_json(text in r#"(\[|\]|\{"a@b.cd": |\{"k": |\}|, |"x\\n"|"\[1\]"|-1\.5e3|true|null){0,12}"#) {
        if is_json(&text) {
            let masked = mask_text(&ValueType::Text, &text);
            prop_assert!(is_json(&masked) && !masked.contains("a@b"), "{}", masked);
        }
    }

    #[test]
    fn no_text_panics(text in r"(https://|@|:|\.|-|\+|%|#|é|2026-01-31|T|12:00|[0-9a-f]{1,9}|c|---\n|\n| ){0,20}") {
        mask_text(&ValueType::Text, &text);
    }

    #[test]
    fn text_keeps_its_length_its_signs_and_its_case(text in "[ !\"$&-*,.0-9;-?A-Z^-z|~éÖøłŁжЖβΣ漢한😀\n]{0,60}") {
        let masked = mask_text(&ValueType::Text, &text);
        prop_assert_eq!(masked.chars().count(), text.chars().count());
        for (old, new) in text.chars().zip(masked.chars()) {
            prop_assert_eq!((old.is_ascii_digit(), old.is_uppercase()), (new.is_ascii_digit(), new.is_uppercase()));
            prop_assert!(old == new || !old.is_ascii_punctuation());
        }
        let fold = |text: &str| text.chars().flat_map(char::to_lowercase).collect::<String>();
        prop_assert_eq!(fold(&masked), mask_text(&ValueType::Text, &fold(&text)));
    }

    #[test]
    fn ascii_has_the_same_mask_beside_other_characters(text in "[ -)+-/A-Za-z]{12,60}") {
        let beside = mask_text(&ValueType::Text, &format!("{text}\u{a0}"));
        prop_assert_eq!(beside, mask_text(&ValueType::Text, &text) + "\u{a0}");
    }

    #[test]
    fn an_integer_has_the_same_mask_in_every_type(number: i32) {
        let narrow = i32::from_be_bytes(mask(&ValueType::Integer(4), &number.to_be_bytes()).try_into().expect("4 bytes"));
        prop_assert_eq!(narrow.to_string().len(), number.to_string().len());
        prop_assert_eq!(mask(&ValueType::Integer(8), &i64::from(number).to_be_bytes()), i64::from(narrow).to_be_bytes());
        prop_assert_eq!(
            mask(&ValueType::Numeric, &encode_numeric(&format!("{number}.00"))),
            encode_numeric(&format!("{narrow}.00"))
        );
    }

    #[test]
    fn no_value_panics(value: Vec<u8>) {
        use ValueType::{Address, Bits, Date, Double, Integer, Json, Jsonb, Network, Numeric, Period, Real, Text, Time, Timestamp, Uuid, Xml};
        for value_type in [Address, Bits, Date, Double, Integer(8), Json, Jsonb, Network, Numeric, Period, Real, Text, Time, Timestamp, Uuid, Xml] {
            for length in [4, 8, 16, value.len()] {
                mask_with(1, &value_type, &value[..length.min(value.len())]);
            }
        }
    }
}
