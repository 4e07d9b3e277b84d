c.relkind = 'r' AND (
    c.relreplident = 'f'
    OR c.relreplident = 'i' AND EXISTS (
        SELECT FROM pg_catalog.pg_index i WHERE i.indrelid = c.oid AND i.indisreplident))
OR (c.relkind = 'p' OR c.relreplident = 'd') AND EXISTS (
    SELECT FROM pg_catalog.pg_index i
    WHERE i.indrelid = c.oid AND i.indisprimary AND i.indimmediate AND i.indisvalid)
