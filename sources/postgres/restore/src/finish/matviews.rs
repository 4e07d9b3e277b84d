//! Refreshes materialised views in dependency order.

use crate::destination::fallbacks::is_final;
use crate::destination::progress::RestoreProgress;
use crate::destination::search_paths::{OWN_PATH_SINCE, is_of_names};
use crate::destination::work_database::WorkDatabase;
use holdfast_postgres_schema::expressions::join_paths;
use holdfast_postgres_schema::{Lookup, MaterializedView, Plan, Step};
use holdfast_postgres_server::identifier::{literal, qualified};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::Fault;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Selects the dependencies between views and materialised views.
const EDGES: &str = "SELECT DISTINCT r.ev_class, d.refobjid FROM pg_catalog.pg_rewrite AS r \
     JOIN pg_catalog.pg_depend AS d ON d.classid = 'pg_catalog.pg_rewrite'::pg_catalog.regclass AND d.objid = r.oid \
       AND d.refclassid = 'pg_catalog.pg_class'::pg_catalog.regclass AND d.refobjid <> r.ev_class \
     JOIN pg_catalog.pg_class AS c ON c.oid = d.refobjid AND c.relkind IN ('m', 'v') \
     WHERE r.ev_class >= 16384";

/// Builds the query for what a materialised view executes. It returns the schema and name of the
/// view and of the views that it reads. It also returns the functions without their own search path
/// that this role may alter, including those of operators and aggregates.
fn runs(view: &str) -> String {
    let view = format!("{}::pg_catalog.regclass", literal(view));
    format!(include_str!("view_calls.sql"), view = view)
}

/// Returns the mark that keeps a view from being refreshed again.
pub fn mark_filled(view: &MaterializedView) -> String {
    format!("filled/{}", qualified(&view.schema, &view.name))
}

impl WorkDatabase {
    /// Refreshes materialised views. A failed view is retried after the others, because no catalog
    /// records what its functions read. If it still fails, it stays empty and is reported.
    ///
    /// Returns how long each filled view has taken.
    pub async fn fill(
        &self,
        plan: &Plan,
        views: &[MaterializedView],
        progress: &dyn RestoreProgress,
    ) -> Result<Vec<(MaterializedView, Duration)>, Fault> {
        let mut filled = Vec::new();
        if views.is_empty() {
            return Ok(filled);
        }
        let clock = &self.target.env().clock;
        let mut settings = self.settings.for_tables();
        let mut session = self.open_to_compute(&settings).await?;
        let mut waiting = in_order(&session, views).await?;
        let may_rename = self.may_borrow_final_name(&session).await?;
        progress.phase("materialized views", waiting.len(), 0);
        loop {
            let before = waiting.len();
            let mut failed = Vec::new();
            for view in waiting {
                let name = qualified(&view.schema, &view.name);
                progress.started(&name);
                let own = self
                    .settings
                    .for_view(&(view.schema.clone(), view.name.clone()));
                if own != settings {
                    session = self.open_to_compute(&own).await?;
                    settings = own;
                }
                let began = clock.monotonic();
                match self.refresh(&session, plan, &view, may_rename).await {
                    Ok(()) => {
                        progress.ended(&name, 0);
                        filled.push((view, clock.monotonic().saturating_sub(began)));
                    }
                    Err(fault) => {
                        if !is_final(&session, &fault).await {
                            return Err(fault);
                        }
                        progress.given_up(&name);
                        failed.push((view, fault));
                    }
                }
            }
            if failed.len() == before {
                for (view, fault) in &failed {
                    let remedy = format!(
                        "REFRESH MATERIALIZED VIEW {}",
                        qualified(&view.schema, &view.name)
                    );
                    progress.problem(&format!("left empty: {}", fault.message), Some(&remedy))?;
                }
                break;
            }
            waiting = failed.into_iter().map(|(view, _)| view).collect();
        }
        Ok(filled)
    }

    /// Whether the database may take its final name for a moment. A scratch database leaves a
    /// database of that name alone.
    async fn may_borrow_final_name(&self, session: &Session) -> Result<bool, Fault> {
        match (&self.name, self.test_mark) {
            (Some(name), Some(_)) => Ok(!self.target.has_database(session, name).await?),
            _ => Ok(true),
        }
    }

    async fn refresh(
        &self,
        session: &Session,
        plan: &Plan,
        view: &MaterializedView,
        may_rename: bool,
    ) -> Result<(), Fault> {
        let name = qualified(&view.schema, &view.name);
        let place = (view.schema.clone(), view.name.clone());
        // The query runs as the view's owner, under the same policies as at the source.
        let refresh = format!("SET LOCAL row_security = on;\nREFRESH MATERIALIZED VIEW {name};");
        // The view's query may use the database's name.
        let renamed = self.under_final_name(session, &refresh);
        let step = Step {
            mark: mark_filled(view),
            name: format!(
                "materialized view {}.{}",
                view.schema.escape_debug(),
                view.name.escape_debug()
            ),
            sql: match renamed {
                Some(renamed) if may_rename => renamed,
                _ => refresh,
            },
            reads_rows: true,
            lookup: Lookup::under(plan.running_paths.get(&place)),
            ..Step::default()
        };
        let refused = match self.marks.run_once(session, &step).await {
            Err(fault) if is_of_names(&fault) => fault,
            done => return done,
        };
        match self.with_paths(session, plan, &name, &step.sql).await? {
            Some(sql) => self.marks.run_once(session, &Step { sql, ..step }).await,
            None => Err(refused),
        }
    }

    /// Builds statements that refresh a view while its functions temporarily have their search path
    /// from the source. Returns `None` if that cannot help, because the server refreshes under the
    /// session's search path or the view has no such functions.
    async fn with_paths(
        &self,
        session: &Session,
        plan: &Plan,
        view: &str,
        refresh: &str,
    ) -> Result<Option<String>, Fault> {
        if session.info().major() < OWN_PATH_SINCE {
            return Ok(None);
        }
        let mut paths = Vec::new();
        let mut functions = Vec::new();
        let context = "cannot read the functions that a materialized view calls";
        for row in query_rows(session, context, &runs(view)).await? {
            match row.maybe("function") {
                Some(function) => functions.push(function.to_owned()),
                None => paths.extend(
                    plan.running_paths
                        .get(&(row.text("view_schema"), row.text("view_name")))
                        .cloned(),
                ),
            }
        }
        paths.extend(self.search_path.clone());
        let path = join_paths(paths, []);
        if functions.is_empty() || path.is_empty() {
            return Ok(None);
        }
        let alter = |how: &str| -> String {
            let functions = functions.iter();
            let statements =
                functions.map(|function| format!("ALTER FUNCTION {function} {how};\n"));
            statements.collect()
        };
        let give = format!("SET search_path = {path}");
        let take = "RESET search_path";
        Ok(Some(format!("{}{refresh}\n{}", alter(&give), alter(take))))
    }
}

/// Returns the populated views, each after those that it reads directly or through other views.
async fn in_order(
    session: &Session,
    views: &[MaterializedView],
) -> Result<Vec<MaterializedView>, Fault> {
    let mut reads: BTreeMap<u32, BTreeSet<u32>> = BTreeMap::new();
    for row in query_rows(session, "cannot read dependencies of views", EDGES).await? {
        reads
            .entry(row.oid(0)?.0)
            .or_default()
            .insert(row.oid(1)?.0);
    }
    let mut numbered = BTreeMap::new();
    for view in views.iter().filter(|view| view.is_filled) {
        let sql = format!(
            "SELECT pg_catalog.to_regclass({})::pg_catalog.oid",
            literal(&qualified(&view.schema, &view.name))
        );
        let rows = query_rows(session, "cannot find a materialized view", &sql).await?;
        if let Some(row) = rows.first()
            && row.maybe(0).is_some()
        {
            numbered.insert(row.oid(0)?.0, view.clone());
        }
    }
    let mut order = Vec::new();
    let mut seen = BTreeSet::new();
    for start in numbered.keys() {
        visit(*start, &reads, &mut seen, &mut order);
    }
    Ok(order
        .into_iter()
        .filter_map(|oid| numbered.remove(&oid))
        .collect())
}

/// An iterative depth-first search that puts each view after those that it reads. Views cannot form
/// a cycle.
fn visit(
    start: u32,
    reads: &BTreeMap<u32, BTreeSet<u32>>,
    seen: &mut BTreeSet<u32>,
    order: &mut Vec<u32>,
) {
    let mut stack = vec![(start, false)];
    while let Some((oid, entered)) = stack.pop() {
        if entered {
            order.push(oid);
            continue;
        }
        if !seen.insert(oid) {
            continue;
        }
        stack.push((oid, true));
        for read in reads.get(&oid).into_iter().flatten() {
            if !seen.contains(read) {
                stack.push((*read, false));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_read_comes_first() {
        let reads: BTreeMap<u32, BTreeSet<u32>> = [
            (1, [5, 2].into()),
            (5, [3].into()),
            (2, [3, 4].into()),
            (4, [3].into()),
        ]
        .into();
        let mut seen = BTreeSet::new();
        let mut order = Vec::new();
        for start in [1, 2, 3] {
            visit(start, &reads, &mut seen, &mut order);
        }
        assert_eq!(order.len(), 5);
        let place = |oid| order.iter().position(|other| *other == oid);
        for (reader, read) in &reads {
            for oid in read {
                assert!(place(*oid) < place(*reader), "{order:?}");
            }
        }
    }
}
