holdfast backup postgres://postgres@db1.example/shop INTO /backups/shop

expect_loaded_archive() { says shop_again "SELECT count(*) FROM orders" 1000; }

# The files have 99 and 1,000 rows, and a header each.
expect_csv_files() { test "$(cat orders.csv tables/public.orders.csv | wc -l)" = 1101; }
