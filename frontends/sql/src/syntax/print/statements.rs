//! Prints each kind of statement.

use std::fmt;

use super::Printer;
use crate::syntax::ast::{AllowedStore, CreateRestoreTest, Grant, ScheduleState, Scope, Statement};
use crate::syntax::expression::{Query, Str};

impl Printer<'_, '_> {
    fn with_name(&mut self, words: &str, name: &str) -> fmt::Result {
        write!(self.out, "{words} ")?;
        self.name(name)
    }

    fn show_schedules(&mut self, state: Option<ScheduleState>) -> fmt::Result {
        self.put(match state {
            None => "SHOW SCHEDULES",
            Some(ScheduleState::Running) => "SHOW RUNNING SCHEDULES",
            Some(ScheduleState::Paused) => "SHOW PAUSED SCHEDULES",
        })
    }

    fn create_restore_test(&mut self, create: &CreateRestoreTest) -> fmt::Result {
        self.put("CREATE SCHEDULE")?;
        if create.if_not_exists {
            self.put(" IF NOT EXISTS")?;
        }
        self.put(" FOR RESTORE TEST OF SCHEDULE ")?;
        self.schedule_name(&create.schedule)?;
        if let Some(source) = &create.into {
            self.with_name(" INTO SOURCE", source)?;
        }
        self.with_text(" RECURRING", &create.recurring)
    }

    pub(super) fn with_text(&mut self, words: &str, text: &Str) -> fmt::Result {
        write!(self.out, "{words} ")?;
        self.text(text)
    }

    /// Prints the `all` form, or the `one` form with `name`.
    fn all_or_one(&mut self, all: &str, one: &str, name: Option<&Str>) -> fmt::Result {
        match name {
            None => self.put(all),
            Some(name) => self.with_text(one, name),
        }
    }

    fn ids(&mut self, words: &str, query: &Query) -> fmt::Result {
        write!(self.out, "{words} ")?;
        self.query(query)
    }

    fn password(&mut self, password: Option<&Str>) -> fmt::Result {
        match password {
            Some(password) => {
                self.put(" WITH PASSWORD ")?;
                self.secret(password)
            }
            None => self.put(" WITH PASSWORD NULL"),
        }
    }

    fn scope(&mut self, scope: &Scope) -> fmt::Result {
        match scope {
            Some(source) => self.with_name(" ON SOURCE", source),
            None => self.put(" ON CLUSTER"),
        }
    }

    fn grant(&mut self, verb: &str, grant: &Grant, preposition: &str) -> fmt::Result {
        write!(self.out, "{verb} ")?;
        self.list(&grant.rights, |printer, right| {
            printer.put(right.privilege.unwrap_or(right.role.as_str()))
        })?;
        self.scope(&grant.scope)?;
        write!(self.out, " {preposition} ")?;
        self.list(&grant.users, |printer, user| printer.name(user))
    }

    fn allowed_store(&mut self, verb: &str, store: &AllowedStore) -> fmt::Result {
        write!(self.out, "{verb} STORE ")?;
        self.redacted(&store.prefix)?;
        self.scope(&store.scope)
    }

    pub(super) fn statement(&mut self, statement: &Statement) -> fmt::Result {
        match statement {
            Statement::Backup(backup) => self.backup(backup),
            Statement::Restore(restore) => self.restore(restore),
            Statement::Verify(verify) => {
                match &verify.subdir {
                    Some(subdir) => self.with_text("VERIFY BACKUP FROM", subdir)?,
                    None => self.put("VERIFY BACKUPS")?,
                }
                self.put(" IN ")?;
                self.uris(&verify.collection)?;
                if let Some(layer) = &verify.layer {
                    self.with_text(" LAYER", layer)?;
                }
                self.options(&verify.options)
            }
            Statement::CreatePoint(create) => {
                self.with_text("CREATE POINT", &create.name)?;
                self.source("OF SOURCE", create.source.as_ref())?;
                if !create.collection.is_empty() {
                    self.put(" IN ")?;
                    self.uris(&create.collection)?;
                }
                self.options(&create.options)
            }
            Statement::ShowChanges(scope) => self.show_changes(scope),
            Statement::ShowRow(key, scope) => self.show_row(key, scope),
            Statement::Undo(undo) => self.undo(undo),
            Statement::ShowPoints(collection) => {
                self.put("SHOW POINTS IN ")?;
                self.uris(collection)
            }
            Statement::Compact(compact) => {
                self.with_text("COMPACT BACKUP FROM", &compact.subdir)?;
                self.put(" IN ")?;
                self.uris(&compact.collection)?;
                self.options(&compact.options)
            }
            Statement::Expire(expire) => {
                self.put("EXPIRE BACKUPS IN ")?;
                self.uris(&expire.collection)?;
                if let Some(age) = &expire.older_than {
                    self.with_text(" OLDER THAN", age)?;
                }
                if let Some(count) = &expire.keep_fulls {
                    self.put(" KEEP LAST ")?;
                    self.operand(count)?;
                    self.put(" FULLS")?;
                }
                if expire.is_dry_run {
                    self.put(" DRY RUN")?;
                }
                self.options(&expire.options)
            }
            Statement::ShowBackups(show) => self.show_backups(show),
            Statement::ShowBackup(show) => self.show_backup(show),
            Statement::AlterBackup(alter) => {
                self.with_text("ALTER BACKUP", &alter.subdir)?;
                if let Some(collection) = &alter.collection {
                    self.put(" IN ")?;
                    self.secret(collection)?;
                }
                self.put(" ADD NEW_KMS = ")?;
                self.uris(&alter.new_kms)?;
                self.put(" WITH OLD_KMS = ")?;
                self.uris(&alter.old_kms)
            }
            Statement::ShowJobs(show) => self.show_jobs(show),
            Statement::ControlJobs(control) => {
                self.put(control.verb.as_str())?;
                self.put(" ")?;
                self.job_set(&control.jobs)?;
                match &control.reason {
                    Some(reason) => {
                        self.put(" WITH REASON = ")?;
                        self.text(reason)
                    }
                    None => Ok(()),
                }
            }
            Statement::AlterJobOwner { job, owner } => {
                self.put("ALTER JOB ")?;
                self.operand(job)?;
                self.with_name(" OWNER TO", owner)
            }
            Statement::CreateSchedule(create) => self.create_schedule(create),
            Statement::AlterSchedule(alter) => self.alter_schedule(alter),
            Statement::ShowSchedules(show) => {
                self.show_schedules(show.state)?;
                self.put(if show.is_for_backup {
                    " FOR BACKUP"
                } else {
                    ""
                })
            }
            Statement::CreateRestoreTest(create) => self.create_restore_test(create),
            Statement::ShowRestoreTests(state) => {
                self.show_schedules(*state)?;
                self.put(" FOR RESTORE TEST")
            }
            Statement::ShowSchedule(id) => {
                self.put("SHOW SCHEDULE ")?;
                self.operand(id)
            }
            Statement::ShowCreateSchedules(None) => self.put("SHOW CREATE ALL SCHEDULES"),
            Statement::ShowCreateSchedules(Some(id)) => {
                self.put("SHOW CREATE SCHEDULE ")?;
                self.operand(id)
            }
            Statement::ControlSchedules { verb, schedules } => {
                self.ids(&format!("{} SCHEDULES", verb.as_str()), schedules)
            }
            Statement::CreateConnection(create) => {
                let words = if create.if_not_exists {
                    "CREATE EXTERNAL CONNECTION IF NOT EXISTS"
                } else {
                    "CREATE EXTERNAL CONNECTION"
                };
                self.with_text(words, &create.name)?;
                self.put(" AS ")?;
                self.redacted(&create.uri)
            }
            Statement::AlterConnection(alter) => {
                let words = match (alter.if_exists, alter.if_not_exists) {
                    (true, _) => "ALTER EXTERNAL CONNECTION IF EXISTS",
                    (_, true) => "ALTER EXTERNAL CONNECTION IF NOT EXISTS",
                    _ => "ALTER EXTERNAL CONNECTION",
                };
                self.with_text(words, &alter.name)?;
                self.put(" AS ")?;
                self.redacted(&alter.uri)
            }
            Statement::DropConnection(name) => self.with_text("DROP EXTERNAL CONNECTION", name),
            Statement::ShowConnections(name) => self.all_or_one(
                "SHOW EXTERNAL CONNECTIONS",
                "SHOW EXTERNAL CONNECTION",
                name.as_ref(),
            ),
            Statement::ShowCreateConnections(name) => self.all_or_one(
                "SHOW CREATE ALL EXTERNAL CONNECTIONS",
                "SHOW CREATE EXTERNAL CONNECTION",
                name.as_ref(),
            ),
            Statement::CheckConnection { name, options } => {
                self.put("CHECK EXTERNAL CONNECTION ")?;
                self.redacted(name)?;
                self.options(options)
            }
            other => self.object(other),
        }
    }

    /// Prints statements about sources, the cluster, users and the session.
    fn object(&mut self, statement: &Statement) -> fmt::Result {
        match statement {
            Statement::CreateSource(create) => self.create_source(create),
            Statement::AlterSource(alter) => {
                self.with_name("ALTER SOURCE", &alter.name)?;
                self.members(&alter.members)
            }
            Statement::DropSource { name, if_exists } => {
                if *if_exists {
                    self.with_name("DROP SOURCE IF EXISTS", name)
                } else {
                    self.with_name("DROP SOURCE", name)
                }
            }
            Statement::ShowSources(None) => self.put("SHOW SOURCES"),
            Statement::ShowSources(Some(name)) => self.with_name("SHOW SOURCE", name),
            Statement::ShowCreateSource(name) => self.with_name("SHOW CREATE SOURCE", name),
            Statement::CheckSource { name, members } => {
                self.with_name("CHECK SOURCE", name)?;
                if members.is_empty() {
                    return Ok(());
                }
                self.put(" MEMBERS (")?;
                self.list(members, |printer, member| printer.name(member))?;
                self.put(")")
            }
            Statement::ShowHolds => self.put("SHOW HOLDS"),
            Statement::ShowHealth => self.put("SHOW HEALTH"),
            Statement::ShowProtection => self.put("SHOW PROTECTION"),
            Statement::DropHold { hold, force } => {
                self.put("DROP HOLD ")?;
                self.operand(hold)?;
                if *force { self.put(" FORCE") } else { Ok(()) }
            }
            Statement::ShowStandbys => self.put("SHOW STANDBYS"),
            Statement::ShowWorkers => self.put("SHOW WORKERS"),
            Statement::ShowCluster => self.put("SHOW CLUSTER"),
            Statement::ShowCoordinators => self.put("SHOW COORDINATORS"),
            Statement::SetClusterSetting { name, value } => {
                self.put("SET CLUSTER SETTING ")?;
                self.dotted(name)?;
                self.put(" = ")?;
                self.operand(value)
            }
            Statement::ShowClusterSettings(None) => self.put("SHOW CLUSTER SETTINGS"),
            Statement::ShowClusterSettings(Some(name)) => {
                self.put("SHOW CLUSTER SETTING ")?;
                self.dotted(name)
            }
            Statement::CreateUser(user) => {
                let words = if user.if_not_exists {
                    "CREATE USER IF NOT EXISTS"
                } else {
                    "CREATE USER"
                };
                self.with_name(words, &user.name)?;
                self.password(user.password.as_ref())
            }
            Statement::AlterUser(user) => {
                self.with_name("ALTER USER", &user.name)?;
                self.password(user.password.as_ref())
            }
            Statement::DropUser { name, if_exists } => {
                if *if_exists {
                    self.with_name("DROP USER IF EXISTS", name)
                } else {
                    self.with_name("DROP USER", name)
                }
            }
            Statement::ShowUsers => self.put("SHOW USERS"),
            Statement::Grant(grant) => self.grant("GRANT", grant, "TO"),
            Statement::Revoke(grant) => self.grant("REVOKE", grant, "FROM"),
            Statement::ShowGrants { scope, user } => {
                self.put("SHOW GRANTS")?;
                scope.iter().try_for_each(|scope| self.scope(scope))?;
                user.iter()
                    .try_for_each(|user| self.with_name(" FOR", user))
            }
            Statement::CreateToken(token) => {
                self.with_name("CREATE TOKEN", &token.name)?;
                self.put(" WITH ROLE ")?;
                self.list(&token.roles, |printer, role| printer.put(role.as_str()))?;
                self.scope(&token.scope)?;
                (token.lifetime.iter()).try_for_each(|age| self.with_text(" EXPIRES IN", age))
            }
            Statement::DropToken { name, if_exists } => {
                if *if_exists {
                    self.with_name("DROP TOKEN IF EXISTS", name)
                } else {
                    self.with_name("DROP TOKEN", name)
                }
            }
            Statement::ShowTokens => self.put("SHOW TOKENS"),
            Statement::CreateChannel(create) => {
                let words = if create.or_replace {
                    "CREATE OR REPLACE NOTIFICATION CHANNEL"
                } else {
                    "CREATE NOTIFICATION CHANNEL"
                };
                self.with_name(words, &create.name)?;
                self.put(" AS ")?;
                // The path of a webhook is often its only secret.
                self.secret(&create.url)?;
                self.options(&create.options)
            }
            Statement::DropChannel { name, if_exists } => {
                if *if_exists {
                    self.with_name("DROP NOTIFICATION CHANNEL IF EXISTS", name)
                } else {
                    self.with_name("DROP NOTIFICATION CHANNEL", name)
                }
            }
            Statement::TestChannel(name) => self.with_name("TEST NOTIFICATION CHANNEL", name),
            Statement::ShowChannels => self.put("SHOW NOTIFICATION CHANNELS"),
            Statement::ShowNotifications => self.put("SHOW NOTIFICATIONS"),
            Statement::AllowStore(store) => self.allowed_store("ALLOW", store),
            Statement::DisallowStore(store) => self.allowed_store("DISALLOW", store),
            Statement::ShowAllowedStores => self.put("SHOW ALLOWED STORES"),
            Statement::ShowAuditLog { limit: None } => self.put("SHOW AUDIT LOG"),
            Statement::ShowAuditLog { limit: Some(limit) } => {
                self.put("SHOW AUDIT LOG LIMIT ")?;
                self.operand(limit)
            }
            Statement::Set { variable, value } => {
                self.put("SET ")?;
                self.dotted(variable)?;
                self.put(" = ")?;
                self.literal(value)
            }
            Statement::Reset(variable) if variable == "all" => self.put("RESET ALL"),
            Statement::Reset(variable) => {
                self.put("RESET ")?;
                self.dotted(variable)
            }
            Statement::ShowVariable(variable) => {
                self.put("SHOW ")?;
                self.dotted(variable)
            }
            Statement::Begin => self.put("BEGIN"),
            Statement::Commit => self.put("COMMIT"),
            Statement::Rollback => self.put("ROLLBACK"),
            Statement::Discard => self.put("DISCARD ALL"),
            Statement::Deallocate(None) => self.put("DEALLOCATE ALL"),
            Statement::Deallocate(Some(name)) => self.with_name("DEALLOCATE", name),
            Statement::Query(query) => self.query(query),
            Statement::Explain(inner) => {
                self.put("EXPLAIN ")?;
                self.statement(inner)
            }
            // Printed by `statement`.
            _ => Ok(()),
        }
    }
}
