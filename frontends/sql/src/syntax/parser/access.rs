//! Statements about roles, tokens, allowed stores and the audit log.

use holdfast_types::Role;

use super::{ParseResult, Parser};
use crate::error::SqlError;
use crate::syntax::ast::{AllowedStore, CreateToken, Grant, Right, Scope, Statement};

/// CockroachDB's privileges, each with the smallest role that includes it.
const PRIVILEGES: [(&str, Role); 5] = [
    ("BACKUP", Role::Operator),
    ("RESTORE", Role::Restorer),
    ("CONTROLJOB", Role::Operator),
    ("VIEWJOB", Role::Viewer),
    ("ALL", Role::Admin),
];

impl Parser<'_> {
    /// What follows GRANT or REVOKE. `preposition` precedes the users.
    pub(super) fn grant(&mut self, preposition: &str) -> ParseResult<Grant> {
        self.word("SYSTEM");
        let rights = self.list(Self::right)?;
        let scope = self.scope()?;
        self.expect(preposition)?;
        let users = self.list(|parser| parser.name("the name of a user"))?;
        if self.peek_is(0, "WITH") {
            let error = SqlError::meaningless("roles cannot be passed on: only admins grant them");
            return Err(self.point(error.hint("leave out WITH … OPTION")));
        }
        Ok(Grant {
            rights,
            scope,
            users,
        })
    }

    fn right(&mut self) -> ParseResult<Right> {
        if self.peek_is(0, "EXTERNALCONNECTION") {
            let error = SqlError::meaningless(
                "only the role admin includes EXTERNALCONNECTION, and it gives every other right too",
            );
            return Err(self.point(error.hint(
                "let users name a connection with ALLOW STORE 'external://NAME', or use the role admin",
            )));
        }
        for (privilege, role) in PRIVILEGES {
            if self.word(privilege) {
                let _ = role == Role::Admin && self.word("PRIVILEGES");
                let privilege = Some(privilege);
                return Ok(Right { role, privilege });
            }
        }
        Ok(Right {
            role: self.role()?,
            privilege: None,
        })
    }

    fn role(&mut self) -> ParseResult<Role> {
        let mut roles = Role::ALL.into_iter();
        let found = roles.find(|role| self.word(role.as_str()));
        found.ok_or_else(|| self.syntax_error())
    }

    /// `ON SOURCE name`, `ON CLUSTER`, or nothing, which also means the cluster.
    fn scope(&mut self) -> ParseResult<Scope> {
        if !self.word("ON") || self.word("CLUSTER") {
            return Ok(None);
        }
        let others = ["DATABASE", "TABLE", "SCHEMA", "EXTERNAL"];
        if others.iter().any(|word| self.peek_is(0, word)) {
            let error = SqlError::meaningless("a role covers a whole source or the whole cluster");
            return Err(self.point(
                error.hint("write ON SOURCE name; for a connection, ALLOW STORE 'external://NAME'"),
            ));
        }
        self.expect("SOURCE")?;
        self.name("the name of a source").map(Some)
    }

    /// What follows CREATE TOKEN.
    pub(super) fn create_token(&mut self) -> ParseResult<Statement> {
        let name = self.name("the name of a token")?;
        self.expect("WITH ROLE")?;
        let roles = self.list(Self::role)?;
        let scope = self.scope()?;
        let lifetime = if self.phrase("EXPIRES", "IN")? {
            Some(self.text("a lifetime such as '90d'")?)
        } else {
            None
        };
        Ok(Statement::CreateToken(CreateToken {
            name,
            roles,
            scope,
            lifetime,
        }))
    }

    /// What follows ALLOW or DISALLOW.
    pub(super) fn allowed_store(&mut self) -> ParseResult<AllowedStore> {
        self.expect("STORE")?;
        Ok(AllowedStore {
            prefix: self.text("a URI")?,
            scope: self.scope()?,
        })
    }

    /// What follows SHOW, if it is one of this module's statements.
    pub(super) fn show_access(&mut self) -> ParseResult<Option<Statement>> {
        Ok(Some(match () {
            () if self.word("GRANTS") => {
                let scope = self.peek_is(0, "ON").then(|| self.scope()).transpose()?;
                self.show_grants(scope)?
            }
            () if self.phrase("SYSTEM", "GRANTS")? => self.show_grants(Some(None))?,
            () if self.word("TOKENS") => Statement::ShowTokens,
            () if self.phrase("ALLOWED", "STORES")? => Statement::ShowAllowedStores,
            () if self.phrase("AUDIT", "LOG")? => Statement::ShowAuditLog {
                limit: self.word("LIMIT").then(|| self.operand()).transpose()?,
            },
            () => return Ok(None),
        }))
    }

    fn show_grants(&mut self, scope: Option<Scope>) -> ParseResult<Statement> {
        let user = self.word("FOR").then(|| self.name("the name of a user"));
        let user = user.transpose()?;
        Ok(Statement::ShowGrants { scope, user })
    }
}
