{table}::oid = {oid}
  AND EXISTS (SELECT FROM {target} WHERE holdfast_applies AND holdfast_action <> 'delete')
  AND ({has_deploy} OR (
    SELECT sum(written) FILTER (WHERE writer IS NOT NULL AND written >= {BULK_ROWS}) * {CONVERTED_SHARE} > sum(written)
        OR sum(written) FILTER (WHERE writer IS NOT NULL) >= greatest({BULK_ROWS}, sum(written) - sum(written) / {CONVERTED_SHARE})
    FROM (
      SELECT CASE WHEN {is_recent} THEN xmin::text END AS writer, count(*) AS written
      FROM {sample}
      GROUP BY 1) AS writers))