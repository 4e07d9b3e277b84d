TRUNCATE {WAITS};
INSERT INTO {WAITS} {select_waits};
GET DIAGNOSTICS holdfast_count = ROW_COUNT;
ANALYZE {WAITS};

UPDATE {target} SET holdfast_wave = 0 WHERE holdfast_wave > 0;

WITH RECURSIVE waves(number, wave) AS (
    SELECT holder, 0 FROM {WAITS} h WHERE NOT EXISTS (SELECT FROM {WAITS} w WHERE w.waiter = h.holder)
    UNION
    SELECT waiter, wave + 1 FROM waves JOIN {WAITS} ON holder = number WHERE wave <= holdfast_count
)
UPDATE {target} t
SET holdfast_wave = w.wave
FROM (SELECT number, max(wave) AS wave FROM waves GROUP BY 1) w
WHERE t.holdfast_row = w.number;

{block_circles}
