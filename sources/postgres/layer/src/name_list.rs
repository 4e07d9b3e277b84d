//! Names a few of many objects in a note.

/// The maximum number of names in one note. `NAMED_BYTES` limits their total length, so that they
/// fit.
const NAMED: usize = 10;
const NAMED_BYTES: usize = 360;

/// Lists the first objects by name, and counts the rest.
pub fn list<T: AsRef<str>>(objects: &[T]) -> String {
    let mut text = String::new();
    let mut named = 0;
    for object in objects.iter().take(NAMED) {
        let object = object.as_ref().escape_debug().to_string();
        if named > 0 && text.len() + object.len() > NAMED_BYTES {
            break;
        }
        if named > 0 {
            text.push_str(", ");
        }
        text.push_str(&object);
        named += 1;
    }
    match objects.len() - named {
        0 => text,
        more => format!("{text} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_bounded() {
        assert_eq!(list(&["a.b"]), "a.b");
        assert_eq!(list(&["a.b", "a\n.c"]), "a.b, a\\n.c");
        let many: Vec<String> = (0..12).map(|number| format!("t{number}")).collect();
        assert!(list(&many).ends_with("t8, t9 and 2 more"));
        let long: Vec<String> = (0..12).map(|number| format!("{number:0100}")).collect();
        let text = list(&long);
        assert!(text.ends_with(" and 9 more") && text.len() < 400, "{text}");
    }
}
