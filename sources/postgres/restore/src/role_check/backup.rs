//! Reads from a backup who could do what.

use holdfast_postgres_schema::definition::rights::split_statements;
use holdfast_postgres_schema::globals::{DatabaseFacts, Globals};
use holdfast_postgres_schema::{Archive, Entry, Kind};
use holdfast_postgres_server::sql_tokens::{Token, Tokens};
use std::collections::BTreeMap;

use super::rights::{Access, ObjectKind, ObjectName, Privilege, Rights};
use super::roles::{DATABASE_OWNER, RoleGraph};

/// The first major version in which `PUBLIC` may create nothing in the schema `public`.
const CLOSED_PUBLIC_SINCE: u32 = 15;

pub(super) fn read_access(archive: &Archive, facts: &DatabaseFacts, globals: &Globals) -> Access {
    let mut objects = BTreeMap::new();
    objects.insert(ObjectName::of_database(), read_database_rights(facts));
    let mut names = BTreeMap::new();
    for entry in &archive.entries {
        if let (Some(name), Some(owner)) = (name_object(entry), &entry.owner) {
            objects.insert(name.clone(), Rights::new(name.kind, owner));
            names.insert(entry.id, name);
        }
    }
    // pg_dump writes only how the schema `public` differs from that of a new database.
    let public = objects.entry(ObjectName::of_public_schema());
    let public = public.or_insert_with(|| Rights::new(ObjectKind::Schema, DATABASE_OWNER));
    public.grants.insert((None, Privilege::Usage));
    if facts.server_major < CLOSED_PUBLIC_SINCE {
        public.grants.insert((None, Privilege::Create));
    }
    let public = ObjectName::of_public_schema();
    for entry in archive.entries.iter().filter(|entry| entry.label == "ACL") {
        let name = match entry.name.as_str() {
            "SCHEMA \"public\"" => Some(&public),
            _ => entry.needs.iter().find_map(|need| names.get(need)),
        };
        if let Some(name) = name
            && let Some(rights) = objects.get_mut(name)
        {
            for statement in split_statements(&entry.definition) {
                apply(statement, name.kind, rights);
            }
        }
    }
    Access {
        roles: RoleGraph::new(globals),
        database_owner: facts.owner.clone(),
        objects,
    }
}

pub(super) fn read_database_rights(facts: &DatabaseFacts) -> Rights {
    let mut rights = Rights::new(ObjectKind::Database, &facts.owner);
    if let Some(grants) = &facts.grants {
        rights.grants.clear();
        for grant in grants {
            let privileges = ObjectKind::Database.read_privileges(&grant.right);
            rights
                .grants
                .extend(privileges.map(|privilege| (grant.grantee.clone(), privilege)));
        }
    }
    rights
}

fn name_object(entry: &Entry) -> Option<ObjectName> {
    let kind = match entry.kind() {
        Kind::Schema => ObjectKind::Schema,
        Kind::Table | Kind::ForeignTable | Kind::View | Kind::MaterializedView => ObjectKind::Table,
        Kind::Sequence => ObjectKind::Sequence,
        Kind::Function => ObjectKind::Routine,
        _ => return None,
    };
    Some(ObjectName {
        kind,
        schema: entry.schema.clone().unwrap_or_default(),
        name: entry.name.clone(),
    })
}

/// Applies one of pg_dump's statements to an object's rights. Privileges on columns are not compared.
fn apply(statement: &str, kind: ObjectKind, rights: &mut Rights) {
    let mut tokens = Tokens(statement);
    let is_grant = match tokens.next() {
        Some(Token::Word("GRANT")) => true,
        Some(Token::Word("REVOKE")) => false,
        _ => return,
    };
    let mut privileges = Vec::new();
    loop {
        match tokens.next() {
            Some(Token::Word("ON")) => break,
            Some(Token::Word("OPTION") | Token::Sign('(')) | None => return,
            Some(Token::Word(word)) => privileges.extend(kind.read_privileges(word)),
            Some(Token::Name(_) | Token::Sign(_)) => {}
        }
    }
    tokens.find(|token| matches!(token, Token::Word("TO" | "FROM")));
    let grantee = match tokens.next() {
        Some(Token::Name(role)) => Some(role),
        _ => None,
    };
    for privilege in privileges {
        let grant = (grantee.clone(), privilege);
        if is_grant {
            rights.grants.insert(grant);
        } else {
            rights.grants.remove(&grant);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_change_the_rights_of_a_new_object() {
        let mut rights = Rights::new(ObjectKind::Table, "owner");
        let definition = r#"REVOKE ALL ON TABLE "s"."TO" FROM "owner";
            GRANT SELECT,INSERT ON TABLE "s"."TO" TO "a;b" WITH GRANT OPTION;
            REVOKE GRANT OPTION FOR INSERT ON TABLE "s"."TO" FROM "a;b";
            GRANT UPDATE("c") ON TABLE "s"."TO" TO "a;b";
            GRANT DELETE ON TABLE "s"."TO" TO PUBLIC;"#;
        for statement in split_statements(definition) {
            apply(statement, ObjectKind::Table, &mut rights);
        }
        let role = Some("a;b".to_owned());
        let expected = [
            (None, Privilege::Delete),
            (role.clone(), Privilege::Select),
            (role, Privilege::Insert),
        ];
        assert_eq!(rights.grants, expected.into());
    }
}
