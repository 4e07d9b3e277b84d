{table}::oid = {oid}
  AND EXISTS (SELECT FROM {target} WHERE holdfast_applies AND holdfast_action <> 'delete')
  AND (SELECT max(written) >= {MIN_ROWS} OR sum(written) >= greatest({MIN_ROWS}, 0.9 * {count}) FROM (
    SELECT count(*) AS written FROM ({first_rows} LIMIT {count}) AS older
    WHERE {is_recent} GROUP BY xmin::text) AS writers)