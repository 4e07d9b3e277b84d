//! The `LoggedSource` implementation for a PostgreSQL server.

use async_trait::async_trait;
use holdfast_postgres_layer::catalog::split_relation_id;
use holdfast_postgres_layer::definitions;
use holdfast_postgres_standby::StandbyKeeper;
use holdfast_postgres_standby::cutover::find_old_database;
use holdfast_source::{
    HoldStatus, LayerReader, LayerWriter, LoadProgress, LogFollower, LoggedBackup,
    LoggedCompaction, LoggedFollow, LoggedRelation, LoggedRestore, LoggedSource, MemberCheck,
    ObjectDefinition, OldDatabaseState, PromotionPreview, SettledDatabase, StandbyServer,
    StandbyStep,
};
use holdfast_types::check::ScheduleScope;
use holdfast_types::standby::DatabaseIdentity;
use holdfast_types::{
    Fault, HoldId, JobId, KeyRange, LogEnd, LogRemainder, Position, Relation, RelationId, RowSum,
    TableName, Target, Timestamp,
};

use crate::restore_watch::watched;
use crate::{
    PostgresMember, any_database, begin, check, compaction, follow, hold_status, holds,
    log_remainder, missing_names, moved_databases, read, settle, taken_names,
};

impl PostgresMember {
    fn standbys(&self) -> StandbyKeeper<'_> {
        StandbyKeeper::new(&self.restorer)
    }
}

#[async_trait]
impl LoggedSource for PostgresMember {
    async fn check(&self) -> Result<MemberCheck, Fault> {
        let checked = check::check(self, None).await;
        moved_databases::explain_address(self, &Target::Source, checked).await
    }

    async fn check_schedule(&self, scope: &ScheduleScope) -> Result<MemberCheck, Fault> {
        let target = match scope.databases.as_slice() {
            [] => Target::Source,
            names => Target::Databases(names.to_vec()),
        };
        let checked = check::check(self, Some(scope)).await;
        moved_databases::explain_address(self, &target, checked).await
    }

    async fn missing(&self, target: &Target) -> Result<Vec<TableName>, Fault> {
        let missing = missing_names::missing(self, target).await;
        moved_databases::explain_address(self, target, missing).await
    }

    async fn taken_endings(
        &self,
        tables: &[TableName],
        endings: &[String],
    ) -> Result<Vec<String>, Fault> {
        taken_names::taken_endings(self, tables, endings).await
    }

    async fn begin(&self, backup: &LoggedBackup) -> Result<Vec<LoggedRelation>, Fault> {
        let planned = begin::begin(self, backup).await;
        moved_databases::explain_address(self, &backup.target, planned).await
    }

    async fn read(
        &self,
        backup: &LoggedBackup,
        relation: &Relation,
        range: KeyRange,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<(), Fault> {
        read::read(self, backup, relation, range, layer_writer).await
    }

    async fn settle(
        &self,
        backup: &LoggedBackup,
        relation: &Relation,
        planned: &[Relation],
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<SettledDatabase, Fault> {
        settle::settle(self, backup, relation, planned, layer_writer).await
    }

    async fn compact(
        &self,
        compaction: &LoggedCompaction,
        database: &Relation,
        layer_reader: &dyn LayerReader,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<SettledDatabase, Fault> {
        compaction::compact(self, compaction, database, layer_reader, layer_writer).await
    }

    async fn timeline(
        &self,
        database: RelationId,
        layer_reader: &dyn LayerReader,
    ) -> Result<u32, Fault> {
        follow::timeline(self, database, layer_reader).await
    }

    async fn follow(
        &self,
        request: &LoggedFollow,
        layer_reader: &dyn LayerReader,
    ) -> Result<Box<dyn LogFollower>, Fault> {
        let started = follow::start(self, request, layer_reader).await;
        moved_databases::explain(self, split_relation_id(request.database).0, started).await
    }

    async fn advance_hold(&self, hold: HoldId, to: Position) -> Result<(), Fault> {
        holds::advance(self, hold, to).await
    }

    async fn look_after_hold(&self, hold: HoldId) -> Result<Vec<HoldStatus>, Fault> {
        hold_status::look_after(self, hold).await
    }

    async fn look_at_holds(&self) -> Result<Vec<HoldStatus>, Fault> {
        let session = any_database(self).await?;
        hold_status::all(self, &session).await
    }

    async fn read_major_version(&self) -> Result<u32, Fault> {
        Ok(any_database(self).await?.info().major())
    }

    async fn find_remainders(&self, ends: &[LogEnd]) -> Result<Vec<LogRemainder>, Fault> {
        log_remainder::find_remainders(self, ends).await
    }

    async fn release(&self, hold: HoldId) -> Result<(), Fault> {
        holds::release(self, hold).await
    }

    async fn check_restore(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<MemberCheck, Fault> {
        self.restorer.check(restore, layer_reader).await
    }

    async fn definitions(
        &self,
        layer_reader: &dyn LayerReader,
    ) -> Result<Vec<ObjectDefinition>, Fault> {
        definitions::definitions(layer_reader).await
    }

    async fn begin_restore(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<Vec<LoggedRelation>, Fault> {
        let beginning = if restore.purpose.is_of_standby() {
            self.standbys().begin(restore, layer_reader)
        } else {
            self.restorer.begin(restore, layer_reader)
        };
        watched(self, restore, beginning).await
    }

    async fn load(
        &self,
        restore: &LoggedRestore,
        relation: &Relation,
        range: KeyRange,
        layer_reader: &dyn LayerReader,
        progress: &mut dyn LoadProgress,
    ) -> Result<(), Fault> {
        let loading = self
            .restorer
            .load(restore, relation, range, layer_reader, progress);
        watched(self, restore, loading).await
    }

    async fn finish_restore(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<RowSum, Fault> {
        let finishing = if restore.purpose.is_of_standby() {
            self.standbys().finish(restore, layer_reader)
        } else {
            self.restorer.finish(restore, layer_reader)
        };
        watched(self, restore, finishing).await
    }

    async fn inspect_standby_server(
        &self,
        restore: &LoggedRestore,
    ) -> Result<Option<StandbyServer>, Fault> {
        self.standbys()
            .inspect_standby_server(restore)
            .await
            .map(Some)
    }

    async fn advance_standby(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<StandbyStep, Fault> {
        self.standbys().advance_standby(restore, layer_reader).await
    }

    fn begin_cutover(&self) -> Result<Box<dyn holdfast_source::CutoverPromotion + '_>, Fault> {
        Ok(self.standbys().begin_cutover())
    }

    fn preview_promotion(&self) -> Option<Box<dyn PromotionPreview + '_>> {
        Some(self.standbys().preview_promotion())
    }

    async fn find_old_database(
        &self,
        name: &str,
        identity: DatabaseIdentity,
    ) -> Result<OldDatabaseState, Fault> {
        Box::pin(find_old_database(&self.env, &self.dsn, name, identity)).await
    }

    async fn read_standby_time(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<Option<Timestamp>, Fault> {
        self.standbys()
            .read_standby_time(restore, layer_reader)
            .await
    }

    async fn discard_restore(&self, job: JobId) -> Result<(), Fault> {
        self.restorer.discard(job).await
    }
}
