//! BACKUP, RESTORE, VERIFY, COMPACT, EXPIRE, SHOW BACKUP(S), ALTER BACKUP.

use super::{ParseResult, Parser};
use crate::error::SqlError;
use crate::syntax::ast::{
    AlterBackup, Backup, BackupDetail, Compact, CreatePoint, Expire, IntoClause, Restore,
    ShowBackup, ShowBackups, Statement, TablePattern, Targets, Verify,
};
use crate::syntax::expression::Str;
use crate::syntax::options;
use crate::syntax::token::TokenKind;

/// The kind of statement, which determines the allowed targets and whether they can be renamed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StatementNaming {
    Backup,
    Restore,
}

impl Parser<'_> {
    pub(super) fn backup(&mut self) -> ParseResult<Statement> {
        let targets = self.targets(StatementNaming::Backup, &["INTO", "OF", "TO"])?;
        let source = self.of_source()?;
        if self.peek_is(0, "TO") {
            return Err(self.removed(
                "BACKUP … TO was removed",
                "write BACKUP … INTO 'collection' for a full, and BACKUP … INTO LATEST IN 'collection' for an incremental",
            ));
        }
        self.expect("INTO")?;
        let (into, collection) = self.destination()?;
        let as_of = self.as_of()?;
        if self.peek_is(0, "INCREMENTAL") {
            return Err(self.removed(
                "BACKUP … INCREMENTAL FROM was removed",
                "write BACKUP … INTO LATEST IN 'collection' for an incremental",
            ));
        }
        let options = self.with_options(&options::BACKUP)?;
        Ok(Statement::Backup(Backup {
            targets,
            source,
            into,
            collection,
            as_of,
            options,
        }))
    }

    /// Returns the error for an obsolete form that is recognised but not supported.
    fn removed(&self, what: &str, instead: &str) -> SqlError {
        self.point(SqlError::meaningless(what).hint(instead))
    }

    fn destination(&mut self) -> ParseResult<(IntoClause, Vec<Str>)> {
        if self.peek_is(0, "LATEST") && self.peek_is(1, "IN") {
            self.expect("LATEST IN")?;
            return Ok((IntoClause::Latest, self.uris()?));
        }
        let start = self.at;
        let mut uris = self.uris()?;
        if !self.word("IN") {
            return Ok((IntoClause::Full, uris));
        }
        match (uris.pop(), uris.is_empty()) {
            (Some(subdir), true) => Ok((IntoClause::Subdir(subdir), self.uris()?)),
            _ => Err(self.point_at(
                SqlError::syntax(
                    "several directories before IN: an incremental belongs to one chain",
                ),
                start,
            )),
        }
    }

    /// Parses the backup targets. If there are none before INTO or OF, the whole source is meant.
    pub(super) fn backup_targets(&mut self) -> ParseResult<Targets> {
        self.targets(StatementNaming::Backup, &["INTO", "OF"])
    }

    fn targets(&mut self, naming: StatementNaming, ends: &[&str]) -> ParseResult<Targets> {
        for end in ends {
            self.expecting(end);
        }
        if ends.iter().any(|end| self.peek_is(0, end)) {
            return Ok(Targets::All);
        }
        if self.word("DATABASE") {
            let names = self.list(|parser| parser.name("the name of a database"))?;
            return Ok(Targets::Databases(names));
        }
        if naming == StatementNaming::Restore && self.peek_is(0, "SYSTEM") {
            self.expect("SYSTEM USERS")?;
            return Ok(Targets::SystemUsers);
        }
        let is_tenant = self.peek_is(0, "TENANT") && !self.peek_is(1, "INTO");
        if is_tenant || self.peek_is(0, "VIRTUAL") {
            return Err(self.removed(
                "there are no virtual clusters here",
                "back up a source as a whole, its databases or its tables",
            ));
        }
        self.word("TABLE");
        let tables = self.list(|parser| parser.table_pattern(naming))?;
        Ok(Targets::Tables(tables))
    }

    fn table_pattern(&mut self, naming: StatementNaming) -> ParseResult<TablePattern> {
        let mut pattern = TablePattern {
            parts: Vec::new(),
            is_all: false,
            rename: None,
        };
        loop {
            if self.symbol("*") {
                pattern.is_all = true;
                break;
            }
            let start = self.at;
            pattern.parts.push(self.name("the name of a table")?);
            if pattern.parts.len() > 3 || !self.symbol(".") {
                if pattern.parts.len() > 3 {
                    let error =
                        SqlError::syntax("a table has at most three names: database.schema.table");
                    return Err(self.point_at(error, start));
                }
                break;
            }
        }
        if pattern.is_all && pattern.parts.len() > 2 {
            return Err(self.point(SqlError::syntax(
                "a pattern has at most two names before the asterisk: database.schema.*",
            )));
        }
        // `AS OF SYSTEM TIME` is not a rename, because OF is reserved.
        if naming == StatementNaming::Restore && self.peek_is(0, "AS") && !self.peek_is(1, "OF") {
            let start = self.at;
            self.expect("AS")?;
            pattern.rename = Some(self.name("a new table name")?);
            if pattern.is_all {
                let error = SqlError::syntax(
                    "a pattern can match many tables, so it cannot be given one new name",
                );
                return Err(self.point_at(error, start));
            }
        }
        Ok(pattern)
    }

    pub(super) fn restore(&mut self) -> ParseResult<Statement> {
        let targets = self.targets(StatementNaming::Restore, &["FROM", "OF"])?;
        let earlier = self.of_source()?;
        self.expect("FROM")?;
        let start = self.at;
        let subdir = self.subdir(
            "RESTORE … FROM 'uri' was removed",
            "write RESTORE … FROM LATEST IN 'collection', or FROM 'subdirectory' IN 'collection'",
        )?;
        debug_assert!(self.at > start, "a directory was read");
        let collection = self.uris()?;
        let as_of = self.as_of()?;
        let later_at = self.at;
        let later = if self.phrase("INTO", "SOURCE")? {
            Some(self.name("the name of a source")?)
        } else {
            None
        };
        let source = match (earlier, later) {
            (Some(_), Some(_)) => {
                let error = SqlError::syntax("the target source is named twice");
                return Err(self.point_at(error, later_at));
            }
            (one, other) => one.or(other),
        };
        let options = self.with_options(&options::RESTORE)?;
        Ok(Statement::Restore(Restore {
            targets,
            subdir,
            collection,
            as_of,
            source,
            options,
        }))
    }

    /// Parses `'subdirectory' IN`. The form without IN is obsolete in CockroachDB too.
    fn subdir(&mut self, removed: &str, instead: &str) -> ParseResult<Str> {
        let start = self.at;
        let old_form = |parser: &Self| {
            let error = SqlError::meaningless(removed).hint(instead);
            Err(parser.point_at(error, start))
        };
        if matches!(self.peek(), TokenKind::Symbol("(")) {
            return old_form(self);
        }
        let subdir = self.text("a subdirectory, or LATEST")?;
        if self.word("IN") {
            return Ok(normalise_latest(subdir));
        }
        let is_uri = match &subdir {
            Str::Literal(text) => text.contains("://"),
            Str::Placeholder(_) => false,
        };
        if is_uri {
            return old_form(self);
        }
        Err(self.syntax_error())
    }

    pub(super) fn verify(&mut self) -> ParseResult<Statement> {
        if self.word("BACKUPS") {
            self.expect("IN")?;
            return Ok(Statement::Verify(Verify {
                subdir: None,
                collection: self.uris()?,
                layer: None,
                options: self.with_options(&options::VERIFY)?,
            }));
        }
        self.expect("BACKUP")?;
        self.word("FROM");
        let subdir = self.subdir(
            "IN and a collection are missing",
            "write VERIFY BACKUPS IN 'collection', or VERIFY BACKUP FROM LATEST IN 'collection'",
        )?;
        let collection = self.uris()?;
        let layer = if self.word("LAYER") {
            Some(self.text("the end of a layer")?)
        } else {
            None
        };
        let options = self.with_options(&options::VERIFY)?;
        Ok(Statement::Verify(Verify {
            subdir: Some(subdir),
            collection,
            layer,
            options,
        }))
    }

    pub(super) fn create_point(&mut self) -> ParseResult<Statement> {
        let name = self.text("the name of a point")?;
        let source = self.of_source()?;
        let collection = if source.is_none() && self.word("IN") {
            self.uris()?
        } else {
            Vec::new()
        };
        let options = self.with_options(&options::CREATE_POINT)?;
        Ok(Statement::CreatePoint(CreatePoint {
            name,
            source,
            collection,
            options,
        }))
    }

    pub(super) fn compact(&mut self) -> ParseResult<Statement> {
        self.expect("BACKUP")?;
        self.word("FROM");
        let subdir = self.subdir(
            "IN and a collection are missing",
            "write COMPACT BACKUP FROM LATEST IN 'collection'",
        )?;
        Ok(Statement::Compact(Compact {
            subdir,
            collection: self.uris()?,
            options: self.with_options(&options::COMPACT)?,
        }))
    }

    pub(super) fn expire(&mut self) -> ParseResult<Statement> {
        self.expect("BACKUPS")?;
        if !self.word("FROM") {
            self.expect("IN")?;
        }
        let collection = self.uris()?;
        let mut older_than = None;
        let mut keep_fulls = None;
        loop {
            let start = self.at;
            let (is_twice, name) = if self.phrase("OLDER", "THAN")? {
                let age = self.text("an age such as '30d', or a time")?;
                (older_than.replace(age).is_some(), "OLDER THAN")
            } else if self.phrase("KEEP", "LAST")? {
                let count = self.operand()?;
                self.expect("FULLS")?;
                (keep_fulls.replace(count).is_some(), "KEEP LAST")
            } else {
                break;
            };
            if is_twice {
                let error = SqlError::syntax(format!("{name} is given more than once: keep one"));
                return Err(self.point_at(error, start));
            }
        }

        let is_dry_run = self.phrase("DRY", "RUN")?;
        let options = self.with_options(&options::EXPIRE)?;
        let has_rule = options.iter().any(|(option, _)| option.name != "detached");
        if older_than.is_none() && keep_fulls.is_none() && !has_rule {
            return Err(self.syntax_error());
        }
        Ok(Statement::Expire(Expire {
            collection,
            older_than,
            keep_fulls,
            is_dry_run,
            options,
        }))
    }

    /// Parses the rest of SHOW BACKUPS.
    pub(super) fn show_backups(&mut self) -> ParseResult<Statement> {
        self.expect("IN")?;
        let collection = self.uris()?;
        let mut newer_than = None;
        let mut older_than = None;
        loop {
            let start = self.at;
            let (which, name) = if self.phrase("NEWER", "THAN")? {
                (&mut newer_than, "NEWER THAN")
            } else if self.phrase("OLDER", "THAN")? {
                (&mut older_than, "OLDER THAN")
            } else {
                break;
            };
            if which.is_some() {
                let error = SqlError::syntax(format!("{name} is given more than once: keep one"));
                return Err(self.point_at(error, start));
            }
            *which = Some(self.operand()?);
        }
        let mut has_index = false;
        let mut has_revision_start = false;
        if self.word("WITH") {
            let is_closed = self.word("OPTIONS");
            if is_closed {
                self.expect_symbol("(")?;
            }
            loop {
                if self.word("INDEX") {
                    has_index = true;
                } else {
                    self.expect("REVISION START TIME")?;
                    has_revision_start = true;
                }
                if !self.symbol(",") {
                    break;
                }
            }
            if is_closed {
                self.expect_symbol(")")?;
            }
        }
        Ok(Statement::ShowBackups(ShowBackups {
            collection,
            newer_than,
            older_than,
            has_index,
            has_revision_start,
        }))
    }

    /// Parses the rest of SHOW BACKUP.
    pub(super) fn show_backup(&mut self) -> ParseResult<Statement> {
        if self.peek_is(0, "CONNECTION") && !self.peek_is(1, "IN") {
            return Err(self.removed(
                "SHOW BACKUP CONNECTION was removed",
                "write CHECK EXTERNAL CONNECTION 'name'",
            ));
        }
        let details = [
            ("SCHEMAS", BackupDetail::Schemas),
            ("FILES", BackupDetail::Files),
            ("RANGES", BackupDetail::Ranges),
            ("VALIDATE", BackupDetail::Validate),
            ("WINDOWS", BackupDetail::Windows),
        ];
        let mut detail = BackupDetail::Contents;
        let mut is_removed = false;
        for (word, named) in details {
            // Otherwise the word is a subdirectory: `SHOW BACKUP files IN …`.
            if self.peek_is(0, word) && !self.peek_is(1, "IN") {
                self.advance();
                detail = named;
                is_removed = !self.peek_is(0, "FROM");
            } else {
                self.expecting(word);
            }
        }
        if is_removed {
            return Err(self.removed(
                "SHOW BACKUP … without IN was removed",
                "write SHOW BACKUP FROM LATEST IN 'collection'",
            ));
        }
        self.word("FROM");
        let subdir = self.subdir(
            "SHOW BACKUP 'uri' was removed",
            "write SHOW BACKUP FROM LATEST IN 'collection', or SHOW BACKUPS IN 'collection'",
        )?;
        let collection = self.uris()?;
        let options = self.with_options(&options::SHOW_BACKUP)?;
        Ok(Statement::ShowBackup(ShowBackup {
            detail,
            subdir,
            collection,
            options,
        }))
    }

    /// Parses the rest of ALTER BACKUP.
    pub(super) fn alter_backup(&mut self) -> ParseResult<Statement> {
        let subdir = normalise_latest(self.text("a subdirectory, or LATEST")?);
        let collection = if self.word("IN") {
            Some(self.text("a URI")?)
        } else {
            None
        };
        self.expect("ADD NEW_KMS")?;
        self.expect_symbol("=")?;
        let new_kms = self.uris()?;
        self.expect("WITH OLD_KMS")?;
        self.expect_symbol("=")?;
        let old_kms = self.uris()?;
        Ok(Statement::AlterBackup(AlterBackup {
            subdir,
            collection,
            new_kms,
            old_kms,
        }))
    }
}

/// Normalises the case of `LATEST`.
fn normalise_latest(subdir: Str) -> Str {
    match subdir {
        Str::Literal(text) if text.eq_ignore_ascii_case("latest") => {
            Str::Literal("latest".to_owned())
        }
        other => other,
    }
}
