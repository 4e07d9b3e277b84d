SELECT holdfast_row,
       l.ctid AS holdfast_place,
       coalesce(a.holdfast_group, b.holdfast_group) AS holdfast_group,
       CASE
           WHEN b.holdfast_copies IS NULL THEN 'delete'
           WHEN l.ctid IS NULL THEN 'insert'
           ELSE 'update'
       END AS holdfast_action,
       CASE
           WHEN {was_moved}
               THEN '{MOVED_SINCE}'
           WHEN {may_have_moved}
               THEN '{MAY_HAVE_MOVED}'
           WHEN {was_deleted} AND l.ctid IS NOT NULL AND a.holdfast_copies IS NOT NULL AND ({is_other_row})
               THEN 'it was deleted since, and a row with its key was inserted'
           WHEN {was_changed}
               THEN '{CHANGED_BETWEEN}'
           WHEN {is_stale} AND ({merges} OR {live} = {after})
               THEN '{STALE}'
           WHEN l.ctid IS NULL
               THEN CASE WHEN a.holdfast_copies IS NOT NULL OR {was_deleted} THEN 'it was deleted since' END
           WHEN a.holdfast_copies IS NULL
               THEN CASE WHEN NOT ({is_back}) THEN '{KEY_TAKEN}' END
           WHEN {was_repaired}
               THEN '{REPAIRED}'
           WHEN {has_old_value}
               THEN '{OLD_VALUE}'
           WHEN {merges} AND b.holdfast_copies IS NOT NULL OR {live} = {after}
               THEN NULL
           WHEN b.holdfast_copies IS NOT NULL AND {has_wrong_values}
               THEN 'other columns were changed since'
           ELSE 'it was changed again'
       END AS holdfast_conflict,
       {final_values}
FROM {joined_rows}
WHERE CASE
    WHEN {was_moved} OR {may_have_moved} THEN true
    WHEN b.holdfast_copies IS NULL THEN l.ctid IS NOT NULL
    WHEN a.holdfast_copies IS NULL THEN l.ctid IS NULL OR {live} <> {before}
    ELSE {is_due}
END
