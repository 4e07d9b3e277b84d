//! Chooses the point that a restore gives. Restores, listings and hints all ask here.
//!
//! The choice is a pure function of a chain's manifests and the names of its segments. It compares
//! only times that the source's own clock gave. The end of a log-based layer is not one of them: it
//! may come from a coordinator's clock, so it only names the layer.
//!
//! This decides whether layers and log reach a point. Only the source can tell which objects they
//! cover there, and it cuts each database by itself.

#[cfg(test)]
mod tests;

use holdfast_types::{
    ErrorCode, Fault, Hlc, Lsn, MemberName, Millis, Position, RelationId, SegmentId, Timestamp,
};

use super::{Chain, DatabaseRun, RestorePoint};
use crate::manifest::Manifest;

/// The number of segments by which one database's log must outrun a restore point before that
/// counts as a loss. Followers write their databases independently, so small differences are usual.
const USUAL_LEAD_SEGMENTS: usize = 2;
/// The time by which it must also outrun the point, unless another database has no log at all.
const USUAL_LEAD: Millis = Millis(30_000);
/// How far a database's log may go beyond its own restored backup: the default recovery point.
const MAX_PASSED_LOG: Millis = Millis(10_000);

/// The point that a user asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PointRequest {
    /// The end of the newest layer.
    End,
    /// The latest time that layers and log restore.
    Latest,
    /// A time by the source's clock, or the end of a layer.
    Time(Hlc),
    /// Everything that a member committed before a position in its log.
    Lsn(MemberName, Lsn),
}

/// The answer to a [`PointRequest`].
#[derive(Debug, Clone, PartialEq)]
pub struct ChosenPoint<'chain> {
    /// The position that is restored.
    pub at: Position,
    /// The layers, and the position that they are restored to before any log is applied.
    pub base: RestorePoint<'chain>,
    /// For each member and database, the segment that contains the point. Empty if the layers
    /// suffice.
    pub segments: Vec<(MemberName, RelationId, SegmentId)>,
    /// For an LSN, the member that it belongs to. No other member is restored.
    pub member: Option<MemberName>,
}

impl ChosenPoint<'_> {
    /// Returns whether some database of the full may have ended after the point. Only an older
    /// chain could then restore it.
    #[must_use]
    pub fn may_precede_full(&self) -> bool {
        match (self.at, self.base.layers.first()) {
            (Position::Hlc(at), Some(full)) => {
                let full = &full.manifest;
                let mut databases = self.segments.iter();
                at != full.end && at < full.ended_by()
                    || databases.any(|(member, id, _)| full.was_unfinished(member, *id, at.wall))
            }
            _ => false,
        }
    }
}

/// How long after a layer's end its definitions may have been read. The log continues the layer before
/// it until then, so that one must not be hidden by a compaction.
const SNAPSHOT_DELAY: Millis = Millis(60_000);

impl Chain {
    /// Returns the layer whose log [`Self::choose_point`] needs for a request, if it needs any.
    #[must_use]
    pub fn log_base(&self, request: &PointRequest) -> Option<&Manifest> {
        // A compacted layer hides its originals from the main line. The log after an older layer
        // would have a gap for every schema change since.
        let layers = || self.all_layers().map(|layer| &layer.manifest);
        // The history of a source that is read by versions has no gaps, unlike its log. The log of
        // any other knows the definitions at each point, so it is preferred.
        let is_logged = layers().any(|layer| layer.kind.is_logged());
        match request {
            PointRequest::End => None,
            PointRequest::Latest => self.last().map(|layer| &layer.manifest),
            PointRequest::Time(time) => {
                let is_end =
                    layers().any(|layer| layer.end.wall == time.wall || layer.ended_by() == *time);
                if is_end || !is_logged && self.resolve_as_of(Some(*time)).is_ok() {
                    return None;
                }
                layers().rfind(|layer| layer.history_until().wall < time.wall)
            }
            PointRequest::Lsn(member, place) => {
                let end = |layer: &Manifest| {
                    let own = layer
                        .members
                        .iter()
                        .find(|recorded| recorded.name == *member);
                    own.and_then(|own| own.log_end()).map(Lsn::at)
                };
                let base = layers().rfind(|layer| end(layer).is_some_and(|end| end <= *place));
                base.filter(|base| end(base) != Some(*place))
            }
        }
    }

    /// Chooses the point for a request. `runs` has the log after [`Self::log_base`] for each
    /// database that is restored.
    ///
    /// # Errors
    /// `NotCovered`, with the nearest points that can be restored. For an LSN, also as
    /// [`Self::resolve_log`].
    pub fn choose_point(
        &self,
        request: &PointRequest,
        runs: &[DatabaseRun],
    ) -> Result<ChosenPoint<'_>, Fault> {
        let member = match request {
            PointRequest::Lsn(member, _) => Some(member.clone()),
            _ => None,
        };
        if let Some(base) = self.log_base(request)
            && let Some(at) = position_in_log(base, request, runs)
            && let Some(segments) = find_segments(runs, at)
        {
            let mut layers = self.resolve_as_of(Some(base.end))?;
            if let PointRequest::Time(time) = request
                && time.wall < base.history_until().wall.plus(SNAPSHOT_DELAY)
                && let Some(originals) = self.list_through_original(base.end)
            {
                layers.layers = originals;
            }
            return Ok(ChosenPoint {
                at,
                base: layers,
                segments,
                member,
            });
        }
        let base = match request {
            PointRequest::End | PointRequest::Latest => self.resolve_as_of(None),
            PointRequest::Time(time) => self.resolve_as_of(Some(*time)),
            PointRequest::Lsn(member, place) => self.resolve_log(member, *place),
        };
        let base = base.map_err(|fault| self.explain_refusal(fault, request, runs))?;
        Ok(ChosenPoint {
            at: base.at,
            base,
            segments: Vec::new(),
            member,
        })
    }

    /// Adds the end of the log to an error about a point that the layers do not cover.
    #[must_use]
    pub fn explain_refusal(
        &self,
        fault: Fault,
        request: &PointRequest,
        runs: &[DatabaseRun],
    ) -> Fault {
        let (Some(why), ErrorCode::NotCovered) = (describe_log_end(runs), fault.code) else {
            return fault;
        };
        let message = format!("{}; {why}", fault.message);
        let fault = Fault { message, ..fault };
        let end = |request| self.log_base(request).map(|base| base.end);
        match request {
            PointRequest::Time(_) if end(request) == end(&PointRequest::Latest) => {
                fault.hint("restore as_of 'latest', the end of the collected log")
            }
            _ => fault,
        }
    }
}

fn position_in_log(
    base: &Manifest,
    request: &PointRequest,
    runs: &[DatabaseRun],
) -> Option<Position> {
    match request {
        PointRequest::End => None,
        PointRequest::Latest => {
            let reached = runs.iter().map(DatabaseRun::until).min()??;
            // A database that is not restored may have ended much later.
            let has_ended = |run: &DatabaseRun| {
                let own = base.find_snapshot_time(&run.member, run.database);
                own.is_some_and(|time| time < reached)
            };
            let follows = runs.iter().all(|run| run.follows_layer || has_ended(run));
            let ended = if follows {
                base.history_until()
            } else {
                base.ended_by()
            };
            (reached > ended.wall).then(|| Hlc::at(reached).into())
        }
        PointRequest::Time(time) => Some((*time).into()),
        PointRequest::Lsn(_, place) => Some((*place).into()),
    }
}

/// Returns each database's segment for a position, if all have one.
fn find_segments(
    runs: &[DatabaseRun],
    at: Position,
) -> Option<Vec<(MemberName, RelationId, SegmentId)>> {
    let find = |run: &DatabaseRun| Some((run.member.clone(), run.database, run.find_segment(at)?));
    let segments: Vec<_> = runs.iter().map(find).collect::<Option<_>>()?;
    (!segments.is_empty()).then_some(segments)
}

/// Describes the database whose log ends first, if any database has a log.
#[must_use]
pub fn describe_log_end(runs: &[DatabaseRun]) -> Option<String> {
    runs.iter().find(|run| !run.segments.is_empty())?;
    let run = runs.iter().min_by_key(|run| run.until())?;
    Some(match run.until() {
        Some(until) => format!("{run} ends at {until}"),
        None => format!(
            "no collected log of database {} of member {} follows the backup before that time",
            run.name.escape_debug(),
            run.member
        ),
    })
}

impl Manifest {
    /// Describes a database whose log goes well beyond its own end in this layer, which is restored
    /// because another database ended later still, or because the log has a hole. Both times are the
    /// server's, whereas the layer's end is by Holdfast's clock, which may be ahead.
    #[must_use]
    pub fn describe_passed_log(&self, runs: &[DatabaseRun]) -> Option<String> {
        runs.iter().find_map(|run| {
            let ended = self.find_snapshot_time(&run.member, run.database)?;
            if let Some(hole) = describe_hole(run, ended) {
                return Some(hole);
            }
            let until = run.until().filter(|until| *until > ended.plus(MAX_PASSED_LOG))?;
            Some(format!(
                "{run} continues until {until}, but its backup ends at {ended}: restore that database by itself to get its later commits"
            ))
        })
    }
}

fn describe_hole(run: &DatabaseRun, reached: Timestamp) -> Option<String> {
    let later = run.unreachable_until().filter(|until| *until > reached)?;
    Some(format!(
        "a part of {run} is missing, so its segments up to {later} cannot be restored"
    ))
}

/// Describes the parts of the log that lie after `reached`, the latest time that can be restored.
#[must_use]
pub fn describe_unreachable_log(runs: &[DatabaseRun], reached: Timestamp) -> Vec<String> {
    let holes = runs.iter().filter_map(|run| describe_hole(run, reached));
    let mut found: Vec<String> = holes.collect();
    let has_empty = runs.iter().any(|run| run.segments.is_empty());
    let usual = if has_empty {
        reached
    } else {
        reached.plus(USUAL_LEAD)
    };
    let ahead = runs.iter().find_map(|run| {
        let mut later = run.segments.iter().filter(|id| id.until > reached);
        later.nth(USUAL_LEAD_SEGMENTS)?;
        Some((run, run.until().filter(|until| *until > usual)?))
    });
    if let (Some((run, until)), Some(why), true) = (ahead, describe_log_end(runs), found.is_empty())
    {
        found.push(format!(
            "{run} continues until {until}, but {why}: restore that database by itself to get its later commits"
        ));
    }
    found
}
