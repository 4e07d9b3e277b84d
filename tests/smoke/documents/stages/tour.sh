export HOLDFAST_COORDINATOR=$ADDRESS1 MEMBER=$ADDRESS2

is_bank_registered() { holdfast source list | grep bank; }

# expect_rows TABLE COUNT
expect_rows() { test "$(holdfast mvcc scan "$1" | wc -l)" = "$2"; }

# The stopped cluster keeps the member's port until its process has ended.
wait_for_free_port() { wait; }
