SELECT count(*) AS seen, count(*) FILTER (WHERE {is_filled}) AS filled
FROM {sample}
