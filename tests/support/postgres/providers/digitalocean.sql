-- DigitalOcean Managed Databases. Run it with psql, as the first superuser, in template1.
--@ superuser: postgres
--@ admin: doadmin
--@ database: defaultdb
-- The admin may create the extensions of an allow-list.
--@ powers: imitation.admin = 'doadmin'
-- ASSUMED: it cannot read pg_authid.
--@ powers: imitation.hide_hashes = on
-- Nobody connects to template1 (cybertec-postgresql/pgwatch2 issue 289, luckyframework/avram issue 630), or to the provider's database.
--@ hba: host template1,_dodb all all reject

-- There is no database postgres. (odoo/odoo issue 33198, ged/ruby-pg issue 347)
DROP DATABASE postgres;
CREATE DATABASE _dodb;
-- The administrator. ASSUMED: it may replicate and bypass row security, as public dumps of roles show.
CREATE ROLE doadmin LOGIN CREATEDB CREATEROLE BYPASSRLS REPLICATION PASSWORD :'password';
GRANT pg_read_all_stats, pg_stat_scan_tables, pg_signal_backend TO doadmin WITH ADMIN OPTION;
CREATE DATABASE defaultdb OWNER doadmin;
-- NOT SHOWN: its pools of PgBouncer, which have names and a port of their own.
