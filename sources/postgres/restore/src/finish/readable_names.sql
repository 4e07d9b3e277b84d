SELECT pg_catalog.format('%I.%I', {schema}, {name}) AS live_table,
       pg_catalog.format('%I.%I', {to_schema}, {to_name}) AS restored_table,
       pg_catalog.quote_ident({name}) AS name,
       pg_catalog.quote_ident({replaced}) AS replaced_name
