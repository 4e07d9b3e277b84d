//! The mark that a cutover leaves on the database that it has closed.
//!
//! The mark is the last line of the database's comment. The owner may set a comment, and every role can read it
//! from another database.

const MOVED: &str = "Holdfast has moved this database to ";

/// From the closing until the traffic is carried over. The cutover may still go back.
const MOVING: &str = "Holdfast is moving this database to ";

/// Returns a database's comment with the mark of a finished move. `place` is like `shop on db2:5432`.
pub fn add_mark(comment: Option<&str>, place: &str) -> String {
    add_line(comment, MOVED, place)
}

/// Like [`add_mark`], for a move that has not ended.
pub fn add_unfinished_mark(comment: Option<&str>, place: &str) -> String {
    add_line(comment, MOVING, place)
}

fn add_line(comment: Option<&str>, prefix: &str, place: &str) -> String {
    let mark = format!("{prefix}{}", place.replace('\n', " "));
    match comment.and_then(remove_mark) {
        Some(own) => format!("{own}\n{mark}"),
        None => mark,
    }
}

/// Returns the comment that the database had before either mark, if it had one.
pub fn remove_mark(comment: &str) -> Option<&str> {
    if find_new_place(comment)
        .or(find_unfinished_place(comment))
        .is_none()
    {
        return Some(comment);
    }
    comment.rsplit_once('\n').map(|(own, _)| own)
}

/// Returns the place to which a database with this comment has moved.
pub fn find_new_place(comment: &str) -> Option<&str> {
    comment.rsplit('\n').next()?.strip_prefix(MOVED)
}

/// Returns the place to which a cutover that has not ended moves a database with this comment.
pub fn find_unfinished_place(comment: &str) -> Option<&str> {
    comment.rsplit('\n').next()?.strip_prefix(MOVING)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_keeps_the_users_comment() {
        for own in [None, Some("the shop"), Some("two\nlines\n")] {
            let marked = add_mark(own, "shop on db2:5432");
            assert_eq!(find_new_place(&marked), Some("shop on db2:5432"));
            assert_eq!(remove_mark(&marked), own);
            assert_eq!(add_mark(Some(&marked), "shop on db2:5432"), marked);
            assert_eq!(own.and_then(find_new_place), None);
            let unfinished = add_unfinished_mark(own, "shop on db2:5432");
            assert_eq!(find_new_place(&unfinished), None);
            assert_eq!(remove_mark(&unfinished), own);
            assert_eq!(add_mark(Some(&unfinished), "shop on db2:5432"), marked);
        }
    }
}
