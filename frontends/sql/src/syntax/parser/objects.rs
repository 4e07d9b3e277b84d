//! CREATE, ALTER, DROP, CHECK and SHOW for cluster objects: connections, sources, users and
//! settings.

use super::{ParseResult, Parser};
use crate::syntax::ast::{
    AlterConnection, AlterSource, CreateConnection, CreateSource, Member, Statement, User,
};
use crate::syntax::options;

impl Parser<'_> {
    /// Parses the rest of a CREATE statement.
    pub(super) fn create(&mut self) -> ParseResult<Statement> {
        match () {
            () if self.word("SCHEDULE") => self.create_schedule(),
            () if self.phrase("EXTERNAL", "CONNECTION")? => {
                let if_not_exists = self.phrase("IF", "NOT EXISTS")?;
                let name = self.text("the name of a connection")?;
                self.expect("AS")?;
                let uri = self.text("a URI")?;
                Ok(Statement::CreateConnection(CreateConnection {
                    if_not_exists,
                    name,
                    uri,
                }))
            }
            () if self.word("SOURCE") => self.create_source(),
            () if self.word("TOKEN") => self.create_token(),
            () if self.word("POINT") => self.create_point(),
            () if self.phrase("NOTIFICATION", "CHANNEL")? => self.create_channel(false),
            () if self.phrase("OR", "REPLACE NOTIFICATION CHANNEL")? => self.create_channel(true),
            () if self.word("USER") || self.word("ROLE") => {
                let if_not_exists = self.phrase("IF", "NOT EXISTS")?;
                let name = self.name("the name of a user")?;
                let password = self.password(true)?;
                Ok(Statement::CreateUser(User {
                    name,
                    if_not_exists,
                    password,
                }))
            }
            () => Err(self.syntax_error()),
        }
    }

    /// Parses `[WITH] PASSWORD {'x' | NULL}`. If `is_optional`, a missing clause means `NULL`.
    fn password(
        &mut self,
        is_optional: bool,
    ) -> ParseResult<Option<super::super::expression::Str>> {
        let has_with = self.word("WITH");
        let has_password = self.word("PASSWORD");
        if has_password && self.word("NULL") {
            Ok(None)
        } else if has_password {
            self.text("a password").map(Some)
        } else if is_optional && !has_with {
            Ok(None)
        } else {
            Err(self.syntax_error())
        }
    }

    fn create_source(&mut self) -> ParseResult<Statement> {
        let if_not_exists = self.phrase("IF", "NOT EXISTS")?;
        let name = self.name("the name of a source")?;
        let kind = if self.word("KIND") {
            Some(self.name("mvcc or postgres")?)
        } else {
            None
        };
        let members = self.members(&name)?;
        Ok(Statement::CreateSource(CreateSource {
            if_not_exists,
            name,
            kind,
            members,
        }))
    }

    /// Parses `MEMBERS (m1 AT 'address', …)`, or `AS 'address'` for a single member named after the
    /// source.
    fn members(&mut self, source: &str) -> ParseResult<Vec<Member>> {
        if self.word("AS") {
            let address = self.text("an address")?;
            let options = self.with_options(&options::MEMBER)?;
            return Ok(vec![Member {
                name: source.to_owned(),
                address,
                options,
            }]);
        }
        self.expect("MEMBERS")?;
        self.expect_symbol("(")?;
        let members = self.list(Self::member)?;
        self.expect_symbol(")")?;
        Ok(members)
    }

    fn member(&mut self) -> ParseResult<Member> {
        let name = self.name("the name of a member")?;
        self.expect("AT")?;
        let address = self.text("an address")?;
        let options = self.with_closed_options(&options::MEMBER)?;
        Ok(Member {
            name,
            address,
            options,
        })
    }

    /// Parses the rest of an ALTER statement.
    pub(super) fn alter(&mut self) -> ParseResult<Statement> {
        match () {
            () if self.word("BACKUP") => {
                // A subdirectory may have this name too.
                let is_subdir = self.peek_is(1, "IN") || self.peek_is(1, "ADD");
                if self.peek_is(0, "SCHEDULE") && !is_subdir {
                    self.advance();
                    return self.alter_schedule();
                }
                self.alter_backup()
            }
            () if self.word("JOB") => {
                let job = self.operand()?;
                self.expect("OWNER TO")?;
                let owner = self.name("the name of a user")?;
                Ok(Statement::AlterJobOwner { job, owner })
            }
            () if self.phrase("EXTERNAL", "CONNECTION")? => {
                let has_condition = self.word("IF");
                let if_not_exists = has_condition && self.word("NOT");
                if has_condition {
                    self.expect("EXISTS")?;
                }
                let name = self.text("the name of a connection")?;
                self.expect("AS")?;
                let uri = self.text("a URI")?;
                Ok(Statement::AlterConnection(AlterConnection {
                    if_exists: has_condition && !if_not_exists,
                    if_not_exists,
                    name,
                    uri,
                }))
            }
            () if self.word("SOURCE") => {
                let name = self.name("the name of a source")?;
                self.word("SET");
                let members = self.members(&name)?;
                Ok(Statement::AlterSource(AlterSource { name, members }))
            }
            () if self.word("USER") || self.word("ROLE") => {
                let name = self.name("the name of a user")?;
                Ok(Statement::AlterUser(User {
                    name,
                    if_not_exists: false,
                    password: self.password(false)?,
                }))
            }
            () => Err(self.syntax_error()),
        }
    }

    /// Parses the rest of a DROP statement.
    pub(super) fn drop_object(&mut self) -> ParseResult<Statement> {
        use crate::syntax::ast::ScheduleVerb;
        if let Some(statement) = self.control_schedules(ScheduleVerb::Drop)? {
            return Ok(statement);
        }
        match () {
            () if self.phrase("EXTERNAL", "CONNECTION")? => {
                let name = self.text("the name of a connection")?;
                Ok(Statement::DropConnection(name))
            }
            () if self.word("SOURCE") => {
                let if_exists = self.phrase("IF", "EXISTS")?;
                let name = self.name("the name of a source")?;
                Ok(Statement::DropSource { name, if_exists })
            }
            () if self.word("USER") || self.word("ROLE") => {
                let if_exists = self.phrase("IF", "EXISTS")?;
                let name = self.name("the name of a user")?;
                Ok(Statement::DropUser { name, if_exists })
            }
            () if self.word("TOKEN") => {
                let if_exists = self.phrase("IF", "EXISTS")?;
                let name = self.name("the name of a token")?;
                Ok(Statement::DropToken { name, if_exists })
            }
            () if self.phrase("NOTIFICATION", "CHANNEL")? => self.drop_channel(),
            () if self.word("HOLD") => {
                let hold = self.operand()?;
                let force = self.word("FORCE");
                Ok(Statement::DropHold { hold, force })
            }
            () => Err(self.syntax_error()),
        }
    }

    /// Parses the rest of a CHECK statement.
    pub(super) fn check(&mut self) -> ParseResult<Statement> {
        if self.phrase("EXTERNAL", "CONNECTION")? {
            let name = self.text("the name of a connection, or a URI")?;
            let options = self.with_options(&options::CHECK_CONNECTION)?;
            return Ok(Statement::CheckConnection { name, options });
        }
        self.expect("SOURCE")?;
        let name = self.name("the name of a source")?;
        let mut members = Vec::new();
        if self.word("MEMBERS") {
            self.expect_symbol("(")?;
            members = self.list(|parser| parser.name("the name of a member"))?;
            self.expect_symbol(")")?;
        }
        Ok(Statement::CheckSource { name, members })
    }

    /// Parses SHOW for everything except backups, jobs and schedules.
    pub(super) fn show_object(&mut self) -> ParseResult<Statement> {
        if self.word("CREATE") {
            return self.show_create();
        }
        if self.word("EXTERNAL") {
            if self.word("CONNECTIONS") {
                return Ok(Statement::ShowConnections(None));
            }
            self.expect("CONNECTION")?;
            let name = self.text("the name of a connection")?;
            return Ok(Statement::ShowConnections(Some(name)));
        }
        if self.word("CLUSTER") {
            return self.show_cluster();
        }
        if self.word("SOURCE") {
            let name = self.name("the name of a source")?;
            return Ok(Statement::ShowSources(Some(name)));
        }
        if self.phrase("NOTIFICATION", "CHANNELS")? {
            return Ok(Statement::ShowChannels);
        }
        let whole = [
            ("SOURCES", Statement::ShowSources(None)),
            ("STANDBYS", Statement::ShowStandbys),
            ("WORKERS", Statement::ShowWorkers),
            ("COORDINATORS", Statement::ShowCoordinators),
            ("HOLDS", Statement::ShowHolds),
            ("HEALTH", Statement::ShowHealth),
            ("PROTECTION", Statement::ShowProtection),
            ("USERS", Statement::ShowUsers),
            ("NOTIFICATIONS", Statement::ShowNotifications),
        ];
        for (word, statement) in whole {
            if self.word(word) {
                return Ok(statement);
            }
        }
        match self.show_access()? {
            Some(statement) => Ok(statement),
            None => self.show_variable(),
        }
    }

    fn show_create(&mut self) -> ParseResult<Statement> {
        if self.word("ALL") {
            if self.word("SCHEDULES") {
                return Ok(Statement::ShowCreateSchedules(None));
            }
            self.expect("EXTERNAL CONNECTIONS")?;
            return Ok(Statement::ShowCreateConnections(None));
        }
        if self.word("SCHEDULE") {
            let id = self.operand()?;
            return Ok(Statement::ShowCreateSchedules(Some(id)));
        }
        if self.word("SOURCE") {
            let name = self.name("the name of a source")?;
            return Ok(Statement::ShowCreateSource(name));
        }
        self.expect("EXTERNAL CONNECTION")?;
        let name = self.text("the name of a connection")?;
        Ok(Statement::ShowCreateConnections(Some(name)))
    }

    fn show_cluster(&mut self) -> ParseResult<Statement> {
        if self.word("SETTINGS") {
            return Ok(Statement::ShowClusterSettings(None));
        }
        if self.word("SETTING") {
            let name = self.setting_name()?;
            return Ok(Statement::ShowClusterSettings(Some(name)));
        }
        Ok(Statement::ShowCluster)
    }

    /// Parses a setting name, which may contain dots.
    pub(super) fn setting_name(&mut self) -> ParseResult<String> {
        let mut name = self.name("the name of a setting")?;
        while self.symbol(".") {
            name.push('.');
            name.push_str(&self.name("the name of a setting")?);
        }
        Ok(name)
    }
}
