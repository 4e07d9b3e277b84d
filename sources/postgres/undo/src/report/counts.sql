SELECT count(*) FILTER (WHERE holdfast_applies AND holdfast_action = 'insert') AS inserted,
       count(*) FILTER (WHERE holdfast_applies AND holdfast_action = 'update') AS updated,
       count(*) FILTER (WHERE holdfast_applies AND holdfast_action = 'delete') AS deleted,
       (SELECT count(*) FROM ({conflicts}) c) AS conflicts
FROM {target}
