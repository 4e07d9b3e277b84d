//! Chooses what to restore of a database whose log has gaps at the requested time.
//!
//! That is the last whole state before that time: a complete point, the last time that the log
//! covers, or the end of a layer. The user is always told which, and how much earlier it is.

use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_state::logged_state::LogSelection;
use holdfast_postgres_state::quiet_period::QuietPeriod;
use holdfast_postgres_state::segment::SegmentState;
use holdfast_source::{CheckFinding, ShortfallKind};
use holdfast_types::{AsOf, Fault, Millis, Target, TimeRequest, Timestamp};

use super::SelectedDatabase;
use super::dropped_tables::DroppedTables;
use super::log::{LogAddition, LogRestore};
use super::unknown_objects::UnknownObjects;
use crate::Finding;

/// The object of a finding about the state that is restored.
const RESTORE_POINT: &str = CheckFinding::RESTORE_POINT;
const LATER_COMMITS: &str = "what was committed until";

impl Finding {
    /// Returns whether it only says that the state is an earlier one than was asked for.
    pub fn is_of_time(&self) -> bool {
        self.object == RESTORE_POINT || self.object.starts_with(LATER_COMMITS)
    }
}

/// A whole state of a database.
struct EarlierState {
    time: Timestamp,
    extension: LogAddition,
}

impl EarlierState {
    fn describe(&self) -> String {
        let time = self.time;
        match self.extension {
            LogAddition::None => format!("the end of the backup, as of {time}"),
            LogAddition::Log(_) => format!("{time}, the last time that the collected log covers"),
            LogAddition::Point(_) => format!("the complete point of {time}"),
        }
    }

    /// Returns the shortfall of a state that is not the last one of a dropped table.
    fn describe_lack(&self, dropped: &DroppedTables) -> Option<Finding> {
        let (table, time) = dropped.later_write.as_ref()?;
        let why = format!(
            "table {} was written then, and the last state that can be restored by its name is {}",
            table.escape_debug(),
            self.describe()
        );
        let help = "`holdfast changes --table` lists the later transactions; if the table was created again, restore its database as of a time at which it existed";
        let finding = Finding::missing(format!("{LATER_COMMITS} {time}"), why);
        Some(
            finding
                .help(help)
                .with_shortfall(ShortfallKind::LastCommits),
        )
    }
}

impl LogRestore<'_> {
    /// Returns the last whole state. `covered` is the last one that the log restores by itself.
    async fn find_last_state(
        &self,
        selected: &SelectedDatabase,
        covered: Option<LogSelection>,
    ) -> Result<EarlierState, Fault> {
        let mut last = match covered.and_then(|covered| Some((covered.as_of.time()?, covered))) {
            Some((time, covered)) => EarlierState {
                time,
                extension: LogAddition::Log(Box::new(covered)),
            },
            None => EarlierState {
                time: selected.newest()?.catalog.ended_at,
                extension: LogAddition::None,
            },
        };
        if let Some(point) = Box::pin(self.find_point(selected)).await? {
            // A test is of the newest layer, and only a point has sums to compare it with.
            let is_better = match self.restore.purpose.test() {
                Some(_) => point.stored.layers == selected.state.layers.len(),
                None => point.stored.time > last.time,
            };
            if is_better {
                last = EarlierState {
                    time: point.stored.time,
                    extension: LogAddition::Point(point),
                };
            }
        }
        Ok(last)
    }

    /// Chooses the last whole state for a job that asks for no certain time, and notes which it is.
    pub(super) async fn choose_last(
        &self,
        selected: &mut SelectedDatabase,
        covered: Option<LogSelection>,
    ) -> Result<LogAddition, Fault> {
        let state = self.find_last_state(selected, covered).await?;
        let dropped = Box::pin(self.check_dropped(selected, state.time)).await?;
        selected.findings = state.describe_lack(&dropped).into_iter().collect();
        let name = selected.source_name()?.escape_debug();
        self.restore.notes.add(match &state.extension {
            LogAddition::None => format!(
                "database {name}: restoring {}, because the collected log covers no later time",
                state.describe()
            ),
            LogAddition::Log(covered) => format!(
                "database {name}: restoring as of {}, the last time that the collected log covers",
                AsOf::from(covered.as_of)
            ),
            LogAddition::Point(_) => format!("database {name}: restoring {}", state.describe()),
        });
        self.restore.notes.add_time(state.time);
        Ok(state.extension)
    }

    /// Chooses an earlier state instead of one with `gaps`, if the request allows it. Otherwise it
    /// records that state's time with the gaps, and returns `None`.
    pub(super) async fn choose_earlier(
        &self,
        selected: &mut SelectedDatabase,
        covered: Option<LogSelection>,
        gaps: &mut UnknownObjects,
    ) -> Result<Option<LogAddition>, Fault> {
        let newest = selected.newest()?;
        if !self.precedes(&newest.catalog) {
            return Ok(None);
        }
        let state = self.find_last_state(selected, covered).await?;
        if let Some(time) = Box::pin(self.find_equal_time(selected, &state)).await? {
            let why = format!(
                "{}, after which no change was found until {time}",
                state.describe()
            );
            selected.findings = vec![Finding::changed(RESTORE_POINT, why)];
            selected.is_quiet = true;
            self.restore.notes.add_time(time);
            return Ok(Some(state.extension));
        }
        let Some(finding) = self.judge(selected, &state, gaps).await? else {
            let is_end = matches!(state.extension, LogAddition::None);
            let named = if is_end {
                self.layer_reader.named_end(newest.layer)
            } else {
                None
            };
            gaps.note_covered(named.unwrap_or(state.time));
            return Ok(None);
        };
        selected.findings = vec![finding];
        selected.earlier_time = Some(state.time);
        self.restore.notes.add_time(state.time);
        Ok(Some(state.extension))
    }

    /// Returns the requested time if the database was quiet from an earlier state until then.
    async fn find_equal_time(
        &self,
        selected: &SelectedDatabase,
        state: &EarlierState,
    ) -> Result<Option<Timestamp>, Fault> {
        let catalog = match &state.extension {
            LogAddition::Point(point) => &point.stored.layer.catalog,
            LogAddition::None | LogAddition::Log(_) => &selected.newest()?.catalog,
        };
        let database = catalog.relation_id(Oid(0));
        let time = self
            .requested_time()
            .filter(|requested| *requested > state.time);
        let Some((time, segment)) = time.zip(self.log.last_segment(database)) else {
            return Ok(None);
        };
        let Some(period) = QuietPeriod::read(self.log, database, segment).await? else {
            return Ok(None);
        };
        // Only the log shows a change that was gone again by the next point.
        let is_in_log = !period.has_large_objects && catalog.unlogged_tables().next().is_none();
        let is_enough = is_in_log || !self.restore.options.strict;
        Ok((is_enough && period.joins(state.time, time)).then_some(time))
    }

    /// Returns what the user is told if an earlier state may be restored.
    async fn judge(
        &self,
        selected: &SelectedDatabase,
        state: &EarlierState,
        gaps: &UnknownObjects,
    ) -> Result<Option<Finding>, Fault> {
        let options = &self.restore.options;
        let fallback = self.restore.resolved.fallback.as_ref();
        let Some((fallback, requested)) = fallback.zip(self.requested_time()) else {
            return Ok(None);
        };
        let is_requested = match fallback.request {
            TimeRequest::Name => self.last_point_time(selected).await?.unwrap_or(requested),
            TimeRequest::Time | TimeRequest::Latest => requested,
        } <= state.time;
        if is_requested {
            return Ok(Some(Finding::changed(RESTORE_POINT, state.describe())));
        }
        let lag = requested.since(state.time);
        let why = format!(
            "{}, which is {} earlier, because the log does not cover {}",
            state.describe(),
            describe_lag(lag),
            gaps.summarize()
        );
        let mut dropped = DroppedTables::default();
        if fallback.request == TimeRequest::Latest {
            dropped = Box::pin(self.check_dropped(selected, state.time)).await?;
        }
        // The log does not show writes to large objects, so it cannot excuse a state that must be current.
        let is_of_standby = self.restore.purpose.is_of_standby();
        let must_be_current = fallback.recovery_point == Millis(0) && !is_of_standby;
        let has_later_commits = !dropped.are_all
            && (must_be_current || Box::pin(self.has_commits_after(selected, state.time)).await?);
        Ok(match fallback.request {
            _ if options.strict => None,
            _ if dropped.later_write.is_some() => state.describe_lack(&dropped),
            // A name promises every commit before it.
            TimeRequest::Name if selected.unusable_points.is_some() => None,
            _ if lag <= fallback.recovery_point => Some(Finding::changed(RESTORE_POINT, why)),
            // Nobody continues the application's work in a masked copy, so it need not have the last commits.
            TimeRequest::Latest if options.mask.is_some() || !has_later_commits => {
                Some(Finding::changed(RESTORE_POINT, why))
            }
            TimeRequest::Latest => {
                let lost = format!("{LATER_COMMITS} {requested}");
                let help = match self.restore.target {
                    Target::Tables(_) => {
                        "`holdfast changes --table` lists the later transactions; restore as of after:ID, with the last one before the table's migration"
                    }
                    Target::Source | Target::Databases(_) => {
                        "tables that the log covers can be restored further if you name only those"
                    }
                };
                Some(
                    Finding::missing(lost, format!("restoring {why}"))
                        .help(help)
                        .with_shortfall(ShortfallKind::LastCommits),
                )
            }
            TimeRequest::Time | TimeRequest::Name => None,
        })
    }

    /// Returns whether the collected log may have a commit of the database after `time`.
    async fn has_commits_after(
        &self,
        selected: &SelectedDatabase,
        time: Timestamp,
    ) -> Result<bool, Fault> {
        let database = selected.newest()?.catalog.relation_id(Oid(0));
        let Some(segment) = self.log.last_segment(database) else {
            return Ok(true);
        };
        let details = SegmentState::read(self.log, database, segment)
            .await?
            .details;
        Ok(match details.last_commit {
            Some(last) => last.time.is_none_or(|committed| committed > time),
            // Segments of earlier releases record neither.
            None => details.reached_at.is_none(),
        })
    }

    /// Returns the time of a database's last point until the requested time, usable or not.
    async fn last_point_time(
        &self,
        selected: &SelectedDatabase,
    ) -> Result<Option<Timestamp>, Fault> {
        let database = selected.newest()?.catalog.relation_id(Oid(0));
        let Some(segment) = self.log.point_segment(database) else {
            return Ok(None);
        };
        Ok(self
            .log
            .point(database, segment)
            .await?
            .map(|point| point.time))
    }
}

fn describe_lag(lag: Millis) -> String {
    match lag.0 {
        0..60_000 => format!("{}.{:03} s", lag.0 / 1000, lag.0 % 1000),
        _ => Millis(lag.0.next_multiple_of(1000)).in_words(),
    }
}
