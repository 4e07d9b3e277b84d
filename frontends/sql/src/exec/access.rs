//! Roles, tokens, allowed stores and the audit log. The cluster checks the caller's rights.

use holdfast_client::{describe_role, v1};
use holdfast_types::{Age, Role};

use super::columns::columns_of;
use super::{Execution, StatementResult};
use crate::error::{SqlError, state};
use crate::rows::{Rows, Value};
use crate::syntax::ast::{AllowedStore, CreateToken, Grant, Scope, Statement};
use crate::syntax::expression::{Expr, Str};

/// The entries that `SHOW AUDIT LOG` shows without a limit, unless a query reads it.
const AUDIT_ENTRIES: u64 = 100;

impl Execution<'_> {
    pub(super) async fn grant(&self, grant: &Grant) -> Result<StatementResult, SqlError> {
        for request in role_requests(grant) {
            self.api().grant_role(request).await?;
        }
        self.explain_privileges(grant, "grants").await;
        Ok(StatementResult::Done("GRANT".to_owned()))
    }

    pub(super) async fn revoke(&self, grant: &Grant) -> Result<StatementResult, SqlError> {
        for request in role_requests(grant) {
            if self.api().revoke_role(request.clone()).await?.no_op {
                let role = describe_role(&request.role, &request.source);
                let text = format!("user {} did not have the role {role}", request.user);
                self.notice(text, Some("SHOW GRANTS lists the roles")).await;
            }
        }
        self.explain_privileges(grant, "revokes").await;
        Ok(StatementResult::Done("REVOKE".to_owned()))
    }

    /// A role is wider than the privilege that stands for it, so the user learns what it includes.
    async fn explain_privileges(&self, grant: &Grant, verb: &str) {
        for right in &grant.rights {
            let Some(privilege) = right.privilege else {
                continue;
            };
            let rights = match right.role {
                Role::Viewer => "see jobs, schedules, sources and metrics",
                Role::Operator => "back up, and control backups and schedules",
                Role::Restorer => "restore, and read backups",
                Role::Undoer => "restore, and undo changes in live databases",
                Role::Promoter => "restore, and promote standbys",
                Role::Admin => "do everything",
            };
            let text = format!(
                "{privilege} {verb} the role {}, which may {rights}",
                right.role
            );
            self.notice(text, None).await;
        }
    }

    pub(super) async fn show_grants(
        &self,
        scope: Option<&Scope>,
        user: Option<&str>,
        mut rows: Rows,
    ) -> Result<Rows, SqlError> {
        let user = user.unwrap_or_default().to_owned();
        let listed = self
            .api()
            .list_grants(v1::ListGrantsRequest { user })
            .await?;
        for grant in listed.grants {
            // A role on the cluster applies to every source.
            let applies = grant.source.is_empty()
                || scope.is_none_or(|scope| scope.as_ref() == Some(&grant.source));
            if applies {
                rows.push(vec![
                    Value::Text(grant.user),
                    Value::Text(grant.role),
                    Value::some_text(grant.source),
                ]);
            }
        }
        Ok(rows)
    }

    pub(super) async fn create_token(
        &self,
        statement: &Statement,
        token: &CreateToken,
    ) -> Result<StatementResult, SqlError> {
        let roles = token.roles.iter().map(|role| v1::RoleGrant {
            role: role.to_string(),
            source: token.scope.clone().unwrap_or_default(),
        });
        let request = v1::CreateTokenRequest {
            name: token.name.clone(),
            roles: roles.collect(),
            lifetime_ms: (token.lifetime.as_ref()).map_or(Ok(0), |age| self.lifetime_ms(age))?,
        };
        let created = self.api().create_token(request).await?;
        let token = created.token.unwrap_or_default();
        let mut rows = Rows::new(columns_of(self.session, statement)?.unwrap_or_default());
        rows.push(vec![
            Value::Text(token.name),
            Value::time(&token.expires),
            Value::Text(created.secret),
        ]);
        let tag = "CREATE TOKEN";
        Ok(StatementResult::Rows { tag, rows })
    }

    fn lifetime_ms(&self, lifetime: &Str) -> Result<u64, SqlError> {
        let age = Age::read(&self.text(lifetime)?)?;
        age.map(|Age(age)| age.0).ok_or_else(|| {
            let message = "a lifetime is a number with w, d, h or min, such as '90d'";
            SqlError::new(state::INVALID_PARAMETER_VALUE, message)
        })
    }

    pub(super) async fn drop_token(
        &self,
        name: &str,
        if_exists: bool,
    ) -> Result<StatementResult, SqlError> {
        match self.api().revoke_token(name).await.map_err(SqlError::from) {
            Err(error) if if_exists && error.state == state::UNDEFINED_OBJECT => {
                let text = format!("token {name} does not exist, skipping");
                self.notice(text, None).await;
            }
            revoked => revoked?,
        }
        Ok(StatementResult::Done("DROP TOKEN".to_owned()))
    }

    pub(super) async fn show_tokens(&self, mut rows: Rows) -> Result<Rows, SqlError> {
        for token in self.api().list_tokens().await?.tokens {
            let roles = (token.roles.iter()).map(|role| describe_role(&role.role, &role.source));
            rows.push(vec![
                Value::Text(token.name),
                Value::TextArray(roles.collect()),
                Value::some_text(token.user),
                Value::some_text(token.created_by),
                Value::time(&token.created),
                Value::time(&token.expires),
                Value::Bool(token.expired),
                Value::time(&token.last_used),
            ]);
        }
        Ok(rows)
    }

    fn allowed_store(&self, store: &AllowedStore) -> Result<v1::AllowedStore, SqlError> {
        Ok(v1::AllowedStore {
            prefix: self.text(&store.prefix)?,
            source: store.scope.clone().unwrap_or_default(),
        })
    }

    pub(super) async fn allow_store(
        &self,
        store: &AllowedStore,
    ) -> Result<StatementResult, SqlError> {
        self.api().allow_store(self.allowed_store(store)?).await?;
        Ok(StatementResult::Done("ALLOW STORE".to_owned()))
    }

    pub(super) async fn disallow_store(
        &self,
        store: &AllowedStore,
    ) -> Result<StatementResult, SqlError> {
        let response = self
            .api()
            .disallow_store(self.allowed_store(store)?)
            .await?;
        if response.no_op {
            let hint = "SHOW ALLOWED STORES lists the entries";
            self.notice("no entry has this prefix and scope", Some(hint))
                .await;
        }
        Ok(StatementResult::Done("DISALLOW STORE".to_owned()))
    }

    pub(super) async fn show_allowed_stores(&self, mut rows: Rows) -> Result<Rows, SqlError> {
        for store in self.api().list_allowed_stores().await?.stores {
            rows.push(vec![
                Value::Text(store.prefix),
                Value::some_text(store.source),
            ]);
        }
        Ok(rows)
    }

    pub(super) async fn show_audit_log(
        &self,
        limit: Option<&Expr>,
        mut rows: Rows,
    ) -> Result<Rows, SqlError> {
        let most = match limit {
            Some(limit) => self.number(limit, "LIMIT")?,
            None if self.is_part => u64::MAX,
            None => AUDIT_ENTRIES,
        };
        let filter = v1::ListAuditRequest::default();
        let page = holdfast_client::read_audit_log(self.api(), filter, most).await?;
        if page.next != 0 && limit.is_none() {
            let hint = "add LIMIT, or search all of them with SELECT … FROM [SHOW AUDIT LOG]";
            self.notice("older entries are not shown", Some(hint)).await;
        }
        for entry in page.entries {
            rows.push(vec![
                Value::count(entry.id),
                Value::time(&entry.time),
                Value::some_text(entry.user),
                Value::Text(entry.method),
                Value::some_text(entry.address),
                Value::Text(entry.interface),
                Value::Text(entry.action),
                Value::some_text(entry.source),
                Value::some_text(entry.detail),
                Value::Text(entry.result),
                Value::some_text(entry.error),
                match entry.job {
                    0 => Value::Null,
                    job => Value::count(job),
                },
                Value::count(entry.count),
            ]);
        }
        Ok(rows)
    }
}

/// One request for each user and role of a statement.
fn role_requests(grant: &Grant) -> Vec<v1::RoleRequest> {
    let mut requests = Vec::new();
    let mut roles: Vec<Role> = grant.rights.iter().map(|right| right.role).collect();
    roles.sort_unstable();
    roles.dedup();
    for user in &grant.users {
        requests.extend(roles.iter().map(|role| v1::RoleRequest {
            user: user.clone(),
            role: role.to_string(),
            source: grant.scope.clone().unwrap_or_default(),
        }));
    }
    requests
}
