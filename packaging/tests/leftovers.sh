# Prints how many replication slots and publications the server of postgresql.sh has.
count_leftovers() {
    sudo -u postgres psql --no-psqlrc --tuples-only --no-align shop \
        -c 'SELECT (SELECT count(*) FROM pg_replication_slots) + (SELECT count(*) FROM pg_publication)'
}
