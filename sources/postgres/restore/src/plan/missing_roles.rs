//! Handles objects that refer to a missing role, when the options allow that.

use super::{Finding, join_names};
use holdfast_postgres_schema::{Archive, Entry, EntryId};
use holdfast_postgres_server::sql_tokens::{Token, Tokens};
use std::collections::BTreeSet;

/// Assigns the objects of missing roles to the restoring role, and limits policies to the roles
/// that exist. A policy with no remaining role is left out, because it must never apply to
/// everyone. So is a missing role's user mapping. Returns the differences.
pub(crate) fn spare_missing_roles(
    archive: &mut Archive,
    owners: bool,
    exists: impl Fn(&str) -> bool,
) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut gone: BTreeSet<EntryId> = BTreeSet::new();
    for entry in &mut archive.entries {
        let is_reported = owners && entry.own_owner().is_some();
        if let Some(owner) = entry.owner.take_if(|owner| !exists(owner))
            && is_reported
        {
            let how = format!(
                "its owner {} does not exist: the restoring role will own it",
                owner.escape_debug()
            );
            found.push(Finding::changed(entry.display_name(), how));
        }
        let Some(cut) = without_missing(entry, &exists) else {
            continue;
        };
        let roles = join_names(&cut.missing);
        let how = match cut.definition {
            Some(definition) => {
                entry.definition = definition;
                format!("restored without the roles that do not exist: {roles}")
            }
            None => {
                gone.insert(entry.id);
                format!("left out: it applies only to roles that do not exist: {roles}")
            }
        };
        found.push(Finding::changed(entry.display_name(), how));
    }
    archive.remove(&gone);
    found
}

struct RoleCut {
    missing: Vec<String>,
    /// The remaining definition, or `None` if no role remains.
    definition: Option<String>,
}

/// Removes the missing roles from a policy or user mapping. Returns `None` if it names none.
fn without_missing(entry: &Entry, exists: impl Fn(&str) -> bool) -> Option<RoleCut> {
    let (before, stop): (&str, &[&str]) = match entry.label.as_str() {
        "POLICY" => ("TO", &["USING", "WITH"]),
        "USER MAPPING" => ("FOR", &["SERVER"]),
        _ => return None,
    };
    let text = entry.definition.as_str();
    let mut tokens = Tokens(text);
    loop {
        match tokens.next()? {
            Token::Word(word) if stop.contains(&word) => return None,
            Token::Word(word) if word == before => break,
            _ => {}
        }
    }
    let at = |tokens: &Tokens<'_>| text.len() - tokens.0.len();
    let start = at(&tokens);
    let mut end = start;
    let mut kept = Vec::new();
    let mut missing = Vec::new();
    loop {
        let from = at(&tokens);
        match tokens.next() {
            // This means all roles, quoted or not, because no role can have this name.
            Some(Token::Name(name)) if name == "public" => return None,
            Some(Token::Name(name)) => {
                end = at(&tokens);
                if exists(&name) {
                    kept.push(text.get(from..end)?.trim())
                } else {
                    missing.push(name)
                }
            }
            // An unquoted word in the list means all roles.
            Some(Token::Word(word)) if !stop.contains(&word) => return None,
            Some(Token::Sign(',')) => {}
            _ => break,
        }
    }
    if missing.is_empty() {
        return None;
    }
    let definition = if kept.is_empty() {
        None
    } else {
        let head = text.get(..start)?;
        let tail = text.get(end..)?;
        Some(format!("{head} {}{tail}", kept.join(", ")))
    };
    Some(RoleCut {
        missing,
        definition,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_postgres_schema::Section;
    use holdfast_postgres_server::layout::Oid;

    fn entry(id: EntryId, label: &str, definition: &str, needs: &[EntryId]) -> Entry {
        Entry {
            id,
            catalog: Oid(0),
            oid: Oid(0),
            name: format!("n{id}"),
            label: label.to_owned(),
            section: Section::After,
            definition: definition.to_owned(),
            drop: "DROP IT;".to_owned(),
            schema: None,
            tablespace: None,
            access_method: None,
            relation_kind: None,
            owner: Some("lost".to_owned()),
            needs: needs.to_vec(),
        }
    }

    #[test]
    fn policies_are_for_roles_that_exist_and_never_for_everybody() {
        let of = |label: &str, definition: &str| {
            let entry = entry(1, label, definition, &[]);
            without_missing(&entry, |role| ["a", "c"].contains(&role))
                .map(|cut| (cut.missing.join("|"), cut.definition))
        };
        let policy = "CREATE POLICY \"p TO \"\"x\" ON \"s\".\"TO\" FOR SELECT TO \"a\", \"b,\"\"\", \"c\" USING ((\"b\" TO \"z\"));";
        assert_eq!(
            of("POLICY", policy),
            Some((
                "b,\"".to_owned(),
                Some("CREATE POLICY \"p TO \"\"x\" ON \"s\".\"TO\" FOR SELECT TO \"a\", \"c\" USING ((\"b\" TO \"z\"));".to_owned())
            ))
        );
        let nobody = "CREATE POLICY \"p\" ON \"s\".\"t\" TO \"b\" WITH CHECK (true);";
        assert_eq!(of("POLICY", nobody), Some(("b".to_owned(), None)));
        let everybody = "CREATE POLICY \"p\" ON \"s\".\"t\" USING ((\"x\" TO \"b\"));";
        assert_eq!(of("POLICY", everybody), None);
        let all_there = "CREATE POLICY \"p\" ON \"s\".\"t\" TO \"a\" USING (true);";
        assert_eq!(of("POLICY", all_there), None);
        let mapping =
            "CREATE USER MAPPING FOR \"b\" SERVER \"e\" OPTIONS (\n    \"user\" 'FOR'\n);";
        assert_eq!(of("USER MAPPING", mapping), Some(("b".to_owned(), None)));
        let public = "CREATE USER MAPPING FOR PUBLIC SERVER \"e\";";
        assert_eq!(of("USER MAPPING", public), None);
        let quoted = "CREATE USER MAPPING FOR \"public\" SERVER \"e\";";
        assert_eq!(of("USER MAPPING", quoted), None);
    }

    #[test]
    fn owners_that_do_not_exist_are_told_once_and_comments_go_with_what_goes() {
        let mut archive = Archive {
            database: "d".to_owned(),
            server_version: "15".to_owned(),
            dump_version: "15".to_owned(),
            entries: vec![
                entry(1, "TABLE", "CREATE TABLE \"t\" ();", &[]),
                entry(2, "ACL", "GRANT ALL ON TABLE \"t\" TO \"a\";", &[1]),
                entry(
                    3,
                    "POLICY",
                    "CREATE POLICY \"p\" ON \"t\" TO \"lost\";",
                    &[1],
                ),
                entry(
                    4,
                    "COMMENT",
                    "COMMENT ON POLICY \"p\" ON \"t\" IS 'x';",
                    &[3],
                ),
            ],
        };
        let found = spare_missing_roles(&mut archive, true, |role| role == "a");
        let ids: Vec<EntryId> = archive.entries.iter().map(|entry| entry.id).collect();
        assert_eq!(ids, [1, 2]);
        assert!(archive.entries.iter().all(|entry| entry.owner.is_none()));
        let objects: Vec<&str> = found
            .iter()
            .map(|finding| finding.object.as_str())
            .collect();
        assert_eq!(objects, ["table n1", "policy n3"]);
    }
}
