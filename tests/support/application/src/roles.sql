-- What a team's admin sets up once. psql has the variables `database` and `password`.
CREATE ROLE shop_owner LOGIN PASSWORD :'password';
CREATE ROLE shop_app LOGIN PASSWORD :'password' IN ROLE shop_owner;
CREATE ROLE shop_reader LOGIN PASSWORD :'password';
GRANT shop_owner TO CURRENT_USER;
GRANT CREATE ON DATABASE :"database" TO shop_owner;
CREATE EXTENSION citext SCHEMA public;

ALTER ROLE shop_app SET search_path = shop, public;
ALTER ROLE shop_app IN DATABASE :"database" SET timezone = 'Europe/Berlin';
ALTER ROLE shop_reader SET search_path = shop, public;
ALTER ROLE shop_reader SET default_transaction_read_only = on;
