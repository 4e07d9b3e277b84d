//! Narrows a list to the entry that a `show` command names.

use holdfast_types::Fault;

/// Returns the items with the given name, or the whole list if there is no name.
pub(crate) fn only<T>(
    all: Vec<T>,
    what: &str,
    name: Option<String>,
    name_of: impl Fn(&T) -> String,
) -> Result<Vec<T>, Fault> {
    let Some(name) = name else {
        return Ok(all);
    };
    let found: Vec<T> = all
        .into_iter()
        .filter(|entry| name_of(entry) == name)
        .collect();
    if found.is_empty() {
        Err(
            Fault::not_found(format!("there is no {what} {}", name.escape_debug()))
                .hint(format!("list them with `holdfast {what} list`")),
        )
    } else {
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::ErrorCode;

    #[test]
    fn one_of_a_list_is_chosen_by_its_name() {
        let list = || vec!["a".to_owned(), "b".to_owned()];
        assert_eq!(only(list(), "source", None, String::clone), Ok(list()));
        let one = only(list(), "source", Some("b".to_owned()), String::clone);
        assert_eq!(one, Ok(vec!["b".to_owned()]));
        let fault = only(list(), "source", Some("c".to_owned()), String::clone);
        assert_eq!(fault.expect_err("none").code, ErrorCode::NotFound);
    }
}
