-- Aiven for PostgreSQL. Run it with psql, as the first superuser, in template1.
--@ superuser: postgres
--@ admin: avnadmin
--@ database: defaultdb
-- The admin may create the extensions of an allow-list.
--@ powers: imitation.admin = 'avnadmin'
-- ASSUMED: it cannot read pg_authid.
--@ powers: imitation.hide_hashes = on
-- Nobody connects to template1 (cybertec-postgresql/pgwatch2 issue 289, luckyframework/avram issue 630), or to the provider's database.
--@ hba: host template1,_aiven all all reject

-- There is no database postgres. (odoo/odoo issue 33198, ged/ruby-pg issue 347)
DROP DATABASE postgres;
CREATE DATABASE _aiven;
-- The administrator. ASSUMED: it may replicate and bypass row security, as public dumps of roles show.
CREATE ROLE avnadmin LOGIN CREATEDB CREATEROLE BYPASSRLS REPLICATION PASSWORD :'password';
GRANT pg_read_all_stats, pg_stat_scan_tables, pg_signal_backend TO avnadmin WITH ADMIN OPTION;
CREATE DATABASE defaultdb OWNER avnadmin;
-- NOT SHOWN: the extension aiven_extras, which a service with several nodes gets in each database that has a slot. (aiven-docs, upgrade-failover.md)
