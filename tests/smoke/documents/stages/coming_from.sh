create_managed_roles

expect_copy() { says shop_copy "SELECT count(*) FROM orders" 1000; }
