//! The statements that find the target rows which would violate a constraint.
//!
//! The statements use each constraint's own expressions, operators and collations, so a plan finds the
//! violations without writing to a live table.
//!
//! The server checks again when the rows are written. But while triggers are silenced, it skips foreign keys
//! and deferrable constraints. For those, the checks here run under locks that keep their result true.
//!
//! The tables and aliases are those of [`super::checks`].

use holdfast_postgres_server::identifier::{literal, quote};

use super::checks::{KEY_TAKEN, join_all};
use super::live_constraints::{ForeignKey, KeyEnd, RuleIndex};
use super::live_tables::LiveColumn;
use super::staging::{list_columns, text_of};
use super::writes::UndoAction;
use super::{UndoTable, UndoWork, groups};

/// Selects the target rows whose values are written.
pub(crate) const WRITTEN: &str = "holdfast_applies AND holdfast_action <> 'delete'";

pub(crate) const VALUE_TAKEN: &str = "another row has its value in index";

/// Pairs of updated rows: the waiter needs a value of an index that the holder gives up.
const WAITS: &str = "pg_temp.holdfast_waits";

/// Builds the statements for all tables. They need the target tables.
pub(crate) fn check_constraints(work: &UndoWork, locks: bool) -> String {
    let mut once = vec![format!(
        "CREATE TEMPORARY TABLE {WAITS} (waiter int8, holder int8) ON COMMIT DROP;\nCREATE INDEX ON {WAITS} (holder);\n"
    )];
    // These checks repeat until they find nothing, because one conflict can cause another: a row that is left
    // alone may keep a key, or be a parent that other rows need.
    let mut repeated = Vec::new();
    for table in &work.tables {
        once.extend(table.check_newer_columns());
        let to_table = work
            .foreign_keys
            .iter()
            .filter(|key| table.is_at(&key.parent));
        repeated.extend(to_table.map(|key| table.check_children(key, work)));
        if !table.writes_values(work) {
            continue;
        }
        let optional = work
            .foreign_keys
            .iter()
            .filter(|key| work.detaches_orphans && key.leaves_null && table.is_at(&key.child));
        once.extend(optional.map(|key| table.detach_orphans(key, work)));
        once.extend(table.generate_columns());
        once.extend(table.check_identities());
        once.extend(table.check_row_rules());
        for index in table.affected_indexes(work) {
            once.extend(table.index_target(index));
            repeated.push(table.check_index(index));
        }
        repeated.extend(table.order_updates(work));
        for key in work
            .foreign_keys
            .iter()
            .filter(|key| table.is_at(&key.child))
        {
            if locks && work.silences_triggers() {
                once.push(table.lock_parents(key));
            }
            once.extend(table.check_full_match(key));
            repeated.push(table.check_parents(key, work));
            repeated.extend(
                work.tables_at(&key.parent)
                    .map(|parent| table.find_causes(key, parent)),
            );
        }
    }
    repeated.extend(groups::spread_conflicts(work));
    let repeated = repeated.join("holdfast_again := holdfast_again OR FOUND;\n");
    if !repeated.is_empty() {
        once.push(format!("LOOP\nholdfast_again := false;\n{repeated}EXIT WHEN NOT holdfast_again AND NOT FOUND;\nEND LOOP;\n"));
    }
    once.concat()
}

impl RuleIndex {
    /// Selects some columns and the parts of the index, from the rows that it covers.
    fn select(&self, columns: &str, rows: &str, condition: &str) -> String {
        let parts = self.parts.iter().enumerate();
        let parts: Vec<_> = parts
            .map(|(number, part)| format!("{} AS part_{number}", part.expression))
            .collect();
        format!(
            "(SELECT {columns}, {} FROM {rows} WHERE {condition} AND ({}))",
            parts.join(", "),
            self.predicate.as_deref().unwrap_or("true")
        )
    }

    /// Returns the condition that the rows `own` and `other` collide.
    fn collide(&self) -> String {
        join_all(self.parts.iter().enumerate().map(|(number, part)| {
            let [other, own] = ["other", "own"].map(|alias| format!("{alias}.part_{number}"));
            let holds = part.operator.compare(&other, &own);
            if self.nulls_collide {
                format!("({holds} OR {other} IS NULL AND {own} IS NULL)")
            } else {
                holds
            }
        }))
    }
}

impl ForeignKey {
    fn describe_lost_parent(&self) -> String {
        format!("its parent in {} is gone", self.parent.name)
    }

    pub(crate) fn connect(&self, parent: &str, child: &str) -> String {
        let columns = self
            .parent
            .columns
            .iter()
            .zip(&self.child.columns)
            .zip(&self.operators);
        join_all(columns.map(|((own, referring), operator)| {
            operator.compare(
                &format!("{parent}.{}", quote(own)),
                &format!("{child}.{}", quote(referring)),
            )
        }))
    }
}

impl UndoWork {
    pub(crate) fn tables_at<'a>(&'a self, end: &'a KeyEnd) -> impl Iterator<Item = &'a UndoTable> {
        self.tables.iter().filter(|table| table.is_at(end))
    }
}

impl UndoTable {
    /// Builds the statement that marks the rows which meet `condition` as conflicts. Not even `overwrite`
    /// writes such rows.
    pub(crate) fn block(&self, reason: &str, condition: &str) -> String {
        format!(
            "UPDATE {} t SET holdfast_applies = false, holdfast_conflict = {}\n  WHERE t.holdfast_applies AND {condition};\n",
            self.target(),
            literal(reason)
        )
    }

    /// Returns the condition that the undo leaves some columns of a live row as they are.
    fn keeps(&self, columns: &[String]) -> String {
        format!(
            "EXISTS (SELECT FROM ONLY {} l WHERE l.ctid = t.holdfast_place AND {} = {})",
            self.live.quoted,
            text_of("l.", columns),
            text_of("t.", columns)
        )
    }

    fn check_identities(&self) -> Option<String> {
        let fixed =
            self.live.columns.iter().filter(|live| {
                live.is_fixed && !self.key_names().any(|key| *key == live.column.name)
            });
        let fixed: Vec<_> = fixed.map(|live| live.column.name.clone()).collect();
        let condition = format!(
            "t.holdfast_action = 'update' AND NOT {}",
            self.keeps(&fixed)
        );
        (!fixed.is_empty()).then(|| self.block("an identity column cannot be set back", &condition))
    }

    /// Finds the rows that would be removed or replaced, with values that were written to newer columns.
    fn check_newer_columns(&self) -> Option<String> {
        let has_value: Vec<_> = self
            .newer_columns()
            .map(|column| self.has_written_value(column))
            .collect();
        let condition = format!(
            "(t.holdfast_action = 'delete' OR t.holdfast_conflict = '{KEY_TAKEN}' OR t.holdfast_group > 0)
  AND EXISTS (SELECT FROM ONLY {} l WHERE l.ctid = t.holdfast_place AND ({}))",
            self.live.quoted,
            has_value.join(" OR ")
        );
        (!has_value.is_empty()).then(|| self.block("it has values in newer columns", &condition))
    }

    /// Returns the condition that a newer column of the live row has neither its default nor the value
    /// that it was added with. Without a key, the row may be put back with the default, so only that counts.
    pub(crate) fn has_written_value(&self, column: &LiveColumn) -> String {
        let show = |value: &str| {
            format!("CASE WHEN num_nulls({value}) = 0 THEN format('%s', {value}) END")
        };
        let null = || "NULL".to_owned();
        let mut unwritten = vec![column.evaluate().map_or_else(null, |value| show(&value))];
        if self.columns.has_key() || column.added_value.is_some() {
            unwritten.push(column.added_value.as_deref().map_or_else(null, literal));
        }
        let own = show(&format!("l.{}", quote(&column.column.name)));
        join_all(
            unwritten
                .iter()
                .map(|text| format!("{own} COLLATE \"C\" IS DISTINCT FROM {text}")),
        )
    }

    fn generate_columns(&self) -> Option<String> {
        let generated = self.live.columns.iter().filter(|live| live.is_generated);
        let set = generated.filter_map(|live| {
            Some(format!(
                "{} = {}",
                quote(&live.column.name),
                live.evaluate()?
            ))
        });
        let set = set.collect::<Vec<_>>().join(", ");
        (!set.is_empty()).then(|| format!("UPDATE {} SET {set} WHERE {WRITTEN};\n", self.target()))
    }

    fn check_row_rules(&self) -> Vec<String> {
        let fails = |reason: &str, condition: &str| {
            self.block(reason, &format!("CASE WHEN {WRITTEN} THEN {condition} END"))
        };
        let is_known = |name: &str| self.columns.place_of(name).is_some();
        let required = self.live.columns.iter();
        let required = required.filter(|live| {
            live.column.not_null && (live.is_generated || is_known(&live.column.name))
        });
        let nulls = required.map(|live| {
            let name = &live.column.name;
            fails(
                &format!("column {name} may not be null"),
                &format!("num_nulls(t.{}) > 0", quote(name)),
            )
        });
        // A rule on a column whose default is not evaluated here is skipped. The server checks the rule when
        // the row is written.
        let unknown = self
            .newer_columns()
            .filter(|live| live.has_default && live.expression.is_none());
        let unknown: Vec<_> = unknown.map(|live| live.column.attnum).collect();
        let rules = self.live.row_rules.iter();
        let rules =
            rules.filter(|rule| !rule.attnums.iter().any(|attnum| unknown.contains(attnum)));
        let rules = rules.map(|rule| {
            fails(
                &format!("it would break {}", rule.name),
                &format!("NOT ({})", rule.condition),
            )
        });
        nulls.chain(rules).collect()
    }

    /// Lists the indexes in which a target row can have a new value.
    pub(crate) fn affected_indexes<'a>(
        &'a self,
        work: &'a UndoWork,
    ) -> impl Iterator<Item = &'a RuleIndex> {
        let indexes = self.live.indexes.iter();
        indexes.filter(|index| self.may(UndoAction::Insert, work) || self.may_update(index, work))
    }

    fn may_update(&self, index: &RuleIndex, work: &UndoWork) -> bool {
        let stays = |attnum: i16| {
            let mut columns = self.columns.columns.iter().enumerate();
            columns.any(|(place, column)| column.attnum == attnum && !self.sets(place, work))
        };
        let is_fixed =
            index.predicate.is_none() && index.parts.iter().all(|part| stays(part.attnum));
        self.may(UndoAction::Update, work) && !is_fixed
    }

    /// Indexes the target rows, unless they can be joined with each other by a hash.
    fn index_target(&self, index: &RuleIndex) -> Option<String> {
        let method = index.exclusion_method.as_deref();
        let method = method.or(index.nulls_collide.then_some("btree"))?;
        let parts = index.parts.iter();
        let parts = parts.map(|part| {
            format!(
                "({}){} {}",
                part.expression, part.operator.collation, part.class
            )
        });
        Some(format!(
            "CREATE INDEX ON {} USING {method} ({}) WHERE {WRITTEN} AND ({});\n",
            self.target(),
            parts.collect::<Vec<_>>().join(", "),
            index.predicate.as_deref().unwrap_or("true")
        ))
    }

    /// Finds the target rows that collide with a live row that stays, or with another target row. Between two
    /// target rows, an update wins over an insertion.
    fn check_index(&self, index: &RuleIndex) -> String {
        let target = self.target();
        let columns = "holdfast_row, holdfast_action = 'insert' AS is_new, ctid AS place";
        let own = index.select(columns, &target, WRITTEN);
        let live = index.select(
            "ctid AS place",
            &format!("ONLY {}", self.live.quoted),
            "true",
        );
        let collide = index.collide();
        let condition = format!(
            "t.holdfast_action <> 'delete' AND t.holdfast_row IN (SELECT own.holdfast_row FROM {own} own
  JOIN {live} other ON {collide}
  WHERE NOT EXISTS (SELECT FROM {target} x WHERE x.holdfast_applies AND x.holdfast_place = other.place)
  UNION ALL SELECT own.holdfast_row FROM {own} own JOIN {own} other ON {collide}
  WHERE (other.is_new, other.holdfast_row, other.place) < (own.is_new, own.holdfast_row, own.place))"
        );
        self.block(&format!("{VALUE_TAKEN} {}", index.name), &condition)
    }

    /// Lists the indexes that judge each updated row at once, so that the order of the updates matters.
    pub(crate) fn ordering_indexes<'a>(
        &'a self,
        work: &'a UndoWork,
    ) -> impl Iterator<Item = &'a RuleIndex> {
        let indexes = self.live.indexes.iter();
        indexes.filter(|index| !index.is_deferrable && self.may_update(index, work))
    }

    /// Puts each update after those whose values it takes, and finds the rows that wait in a circle.
    fn order_updates(&self, work: &UndoWork) -> Option<String> {
        let target = self.target();
        let waits = self.ordering_indexes(work).map(|index| {
            format!(
                "SELECT own.holdfast_row, x.holdfast_row FROM {} own JOIN {} other ON {}
  JOIN {target} x ON x.holdfast_place = other.place AND x.holdfast_applies AND x.holdfast_action = 'update' AND x.holdfast_row <> own.holdfast_row",
                index.select("holdfast_row", &target, &format!("{WRITTEN} AND holdfast_action = 'update'")),
                index.select("ctid AS place", &format!("ONLY {}", self.live.quoted), "true"),
                index.collide()
            )
        });
        let waits = waits.collect::<Vec<_>>().join("\nUNION ");
        if waits.is_empty() {
            return None;
        }
        let is_in_circle = format!(
            "t.holdfast_row IN (SELECT waiter FROM {WAITS}) AND t.holdfast_wave NOT BETWEEN 1 AND holdfast_count"
        );
        Some(format!(
            include_str!("constraint_checks/order_updates.sql"),
            WAITS = WAITS,
            select_waits = waits,
            target = target,
            block_circles = self.block(
                "it has swapped a unique value with another row",
                &is_in_circle
            )
        ))
    }

    fn check_full_match(&self, key: &ForeignKey) -> Option<String> {
        let columns = list_columns("t.", &key.child.columns);
        let condition = format!(
            "t.holdfast_action <> 'delete' AND num_nulls({columns}) > 0 AND num_nonnulls({columns}) > 0"
        );
        let reason = format!("its reference to {} would be partly null", key.parent.name);
        key.matches_fully.then(|| self.block(&reason, &condition))
    }

    fn lock_parents(&self, key: &ForeignKey) -> String {
        format!(
            "PERFORM FROM {} p WHERE EXISTS (SELECT FROM {} t WHERE {}) FOR KEY SHARE OF p;\n",
            key.parent.rows,
            self.target(),
            key.connect("p", "t")
        )
    }

    /// Returns the condition that the live row `alias` has a target row `x` that meets `condition`.
    fn has_target(&self, alias: &str, condition: &str) -> String {
        format!(
            "EXISTS (SELECT FROM {} x WHERE x.holdfast_place = {alias}.ctid AND {alias}.tableoid = {} AND ({condition}))",
            self.target(),
            self.live.regclass()
        )
    }

    /// Does to the returning rows what the later deletion of their parent would have done.
    fn detach_orphans(&self, key: &ForeignKey, work: &UndoWork) -> String {
        let returning = work.tables_at(&key.parent).map(Self::target);
        let lacks = returning.chain([key.parent.rows.clone()]).map(|rows| {
            format!(
                "NOT EXISTS (SELECT FROM {rows} p WHERE {})",
                key.connect("p", "t")
            )
        });
        let column = list_columns("", &key.child.columns);
        format!(
            "UPDATE {} t SET {column} = NULL WHERE t.holdfast_action = 'insert' AND t.{column} IS NOT NULL AND {};\n",
            self.target(),
            join_all(lacks)
        )
    }

    /// Finds the rows that would refer to no parent, or to another one that has taken its key.
    fn check_parents(&self, key: &ForeignKey, work: &UndoWork) -> String {
        let is_replaced = format!("x.holdfast_applies OR x.holdfast_conflict = '{KEY_TAKEN}'");
        let stays = work
            .tables_at(&key.parent)
            .map(|parent| format!("NOT {}", parent.has_target("p", &is_replaced)));
        let is_parent = join_all([key.connect("p", "t")].into_iter().chain(stays));
        let lacks_new_parent = work.tables_at(&key.parent).map(|parent| {
            format!("NOT EXISTS (SELECT FROM {} p WHERE p.holdfast_applies AND p.holdfast_action <> 'delete' AND {})", parent.target(), key.connect("p", "t"))
        });
        let conditions = [
            format!(
                "t.holdfast_action <> 'delete' AND num_nulls({}) = 0",
                list_columns("t.", &key.child.columns)
            ),
            format!("NOT {}", self.keeps(&key.child.columns)),
            format!(
                "NOT EXISTS (SELECT FROM {} p WHERE {is_parent})",
                key.parent.rows
            ),
        ];
        self.block(
            &key.describe_lost_parent(),
            &join_all(conditions.into_iter().chain(lacks_new_parent)),
        )
    }

    /// Traces the rows without a parent to the conflict that keeps their parent away.
    fn find_causes(&self, key: &ForeignKey, parent: &Self) -> String {
        format!(
            "UPDATE {} t SET holdfast_cause = coalesce(p.holdfast_cause, {}) FROM {} p
  WHERE t.holdfast_cause IS NULL AND t.holdfast_conflict = {} AND {}
  AND NOT p.holdfast_applies AND p.holdfast_conflict IS NOT NULL AND p.holdfast_action = 'insert';\n",
            self.target(),
            parent.identify_row("p"),
            parent.target(),
            literal(&key.describe_lost_parent()),
            key.connect("p", "t")
        )
    }

    /// Finds the rows whose key would go although others still refer to it.
    fn check_children(&self, key: &ForeignKey, work: &UndoWork) -> String {
        let differs = |left: &str, right: &str, end: &KeyEnd| {
            format!(
                "{} <> {}",
                text_of(left, &end.columns),
                text_of(right, &end.columns)
            )
        };
        let lets_go = format!(
            "x.holdfast_applies AND (x.holdfast_action = 'delete' OR {})",
            differs("x.", "c.", &key.child)
        );
        let stays = work
            .tables_at(&key.child)
            .map(|child| format!("NOT {}", child.has_target("c", &lets_go)));
        // A child keeps its parent if the undo writes an equal value. That includes a parent without a key,
        // which is updated by a deletion and an insertion.
        let has_no_action =
            work.silences_triggers() || !(key.cascades.on_delete || key.cascades.on_update);
        let same_row = if self.columns.has_key() {
            " AND w.holdfast_row = y.holdfast_row"
        } else {
            ""
        };
        let loses_parent = has_no_action.then(|| {
            format!(
                "NOT EXISTS (SELECT FROM {} w WHERE {WRITTEN} AND {}{same_row})",
                self.target(),
                key.connect("w", "c")
            )
        });
        let is_child = join_all(
            [key.connect("p", "c")]
                .into_iter()
                .chain(stays)
                .chain(loses_parent),
        );
        let mut has_child = format!("EXISTS (SELECT FROM {} c WHERE {is_child})", key.child.rows);
        // A cascade follows all writes, so it also reaches the rows that are meant for the key's next owner.
        if !work.silences_triggers() && (key.cascades.on_delete || key.cascades.on_update) {
            let cascades = format!(
                "CASE y.holdfast_action WHEN 'delete' THEN {} ELSE {} END",
                key.cascades.on_delete, key.cascades.on_update
            );
            has_child = work.tables_at(&key.child).fold(has_child, |others, child| {
                let target = child.target();
                let is_own = key.connect("p", "c");
                format!("{others}\n  OR {cascades} AND EXISTS (SELECT FROM {target} c WHERE {WRITTEN} AND {is_own})")
            });
        }
        let condition = format!(
            "t.holdfast_place IN (SELECT p.ctid FROM {} y JOIN ONLY {} p ON p.ctid = y.holdfast_place
  WHERE y.holdfast_applies AND (y.holdfast_action = 'delete' OR {})
  AND ({has_child}))",
            self.target(),
            self.live.quoted,
            differs("y.", "p.", &key.parent),
        );
        self.block(
            &format!("rows of {} refer to it", key.child.name),
            &condition,
        )
    }
}
