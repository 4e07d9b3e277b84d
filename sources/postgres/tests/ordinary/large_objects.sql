-- Large objects with holes. One that ends at a page's boundary has a last page without bytes.
SELECT lo_create(70001);
SELECT lo_put(lo_create(70002), 100000, 'after a hole');
SELECT lo_truncate(lo_open(lo_create(70003), 131072), 1048576);
SELECT lo_truncate(lo_open(lo_from_bytea(70004, 'before a hole'), 131072), 4096);
SELECT lo_truncate(lo_open(lo_from_bytea(70005, repeat('shortened', 1000)::bytea), 131072), 4096);
SELECT lo_from_bytea(70006, 'shared');
GRANT SELECT ON LARGE OBJECT 70006 TO app;
SELECT lo_from_bytea(4294967295, 'the last');
ALTER LARGE OBJECT 4294967295 OWNER TO app;
COMMENT ON LARGE OBJECT 4294967295 IS 'it''s the last';
