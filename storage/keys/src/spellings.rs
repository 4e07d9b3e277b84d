//! Normalises passphrases, which machines save differently. `ö` is one character on Linux and two
//! on macOS, Windows prepends a byte-order mark, and trailing spaces are invisible.

use holdfast_types::Secret;
use std::iter;
use unicode_normalization::UnicodeNormalization;

/// The byte-order mark that some editors put before a text.
const MARK: char = '\u{feff}';

/// Returns the form used for new chains: NFC, with all whitespace as plain spaces, trimmed, and
/// without a byte-order mark. A passphrase of only whitespace is unchanged.
pub(crate) fn normalised(given: &Secret) -> Secret {
    let text = given.expose();
    let text = text.strip_prefix(MARK).unwrap_or(text).trim().chars();
    let blanks = text.map(|letter| if letter.is_whitespace() { ' ' } else { letter });
    let normal = collect(given, blanks.nfc());
    if normal.expose().is_empty() {
        given.clone()
    } else {
        normal
    }
}

/// Returns the forms of a passphrase to try, most likely first. They include the given form,
/// because earlier releases did not normalise. The extra forms cost a derivation only if the chain
/// is older or the passphrase is wrong.
pub(crate) fn spellings(given: &Secret) -> Vec<Secret> {
    let normal = normalised(given);
    let letters = || normal.expose().chars();
    let forms = [
        normal.clone(),
        given.clone(),
        collect(&normal, letters().nfd()),
        collect(&normal, iter::once(MARK).chain(letters())),
        collect(&normal, letters().chain([' '])),
    ];
    let mut different: Vec<Secret> = Vec::new();
    for form in forms {
        if !different.contains(&form) {
            different.push(form);
        }
    }
    different
}

/// Collects characters into a secret. Allocates once, because a growing string leaves copies that
/// are never zeroed.
fn collect(of: &Secret, letters: impl Iterator<Item = char>) -> Secret {
    // Composition or decomposition at most triples the length.
    let max_length = 3 * of.expose().len() + MARK.len_utf8();
    let mut text = String::with_capacity(max_length);
    text.extend(letters);
    Secret::new(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_passphrase_has_one_form_however_it_was_saved() {
        let normal = |text: &str| normalised(&Secret::new(text)).expose().to_owned();
        for text in [
            "schönes Pferd",
            "scho\u{308}nes Pferd",
            "\u{feff}schönes Pferd",
            "schönes Pferd \t",
            "schönes\u{a0}Pferd",
        ] {
            assert_eq!(normal(text), "schönes Pferd", "{text:?}");
        }
        assert_eq!(normal("correct horse"), "correct horse");
        assert_eq!(normal("²½ﬁ🐴"), "²½ﬁ🐴", "only letters are composed");
        assert_eq!(normal("  "), "  ");
    }

    #[test]
    fn few_spellings_are_tried_and_the_likely_one_first() {
        let texts = |text: &str| -> Vec<String> {
            let all = spellings(&Secret::new(text)).into_iter();
            all.map(|form| form.expose().to_owned()).collect()
        };
        assert_eq!(texts("horse"), ["horse", "\u{feff}horse", "horse "]);
        assert_eq!(texts("\u{feff}horse"), texts("horse"));
        assert_eq!(texts("horse\t")[..2], ["horse", "horse\t"]);
        assert_eq!(
            texts("ö"),
            ["ö", "o\u{308}", "\u{feff}ö", "ö "],
            "composed, and as macOS has it"
        );
        assert_eq!(texts("\u{feff}o\u{308}\u{a0}").len(), 5);
    }
}
