SELECT holdfast_conflict AS reason,
       holdfast_applies AS is_overwritten,
       count(*) AS conflicts,
       coalesce(sum(d.dependents), 0) AS dependents
FROM {target} t
LEFT JOIN ({dependents}) d ON d.cause = {row_id}
WHERE holdfast_conflict IS NOT NULL AND (holdfast_cause IS NULL OR holdfast_cause = {row_id})
GROUP BY 1, 2
ORDER BY 1
