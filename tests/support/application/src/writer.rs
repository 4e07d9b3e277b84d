//! Places orders through the pooler, and records which were acknowledged.

use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crate::background::{BackgroundLoop, connect_to_pooler, query_column, wait_until};

const PAUSE: Duration = Duration::from_millis(50);

/// One request. Its names need the role's search path.
pub(crate) const PLACE_ORDER: &str = "
    INSERT INTO orders (customer_id, total) VALUES (1 + floor(random() * 50), 9.99) RETURNING id;
    INSERT INTO order_tags VALUES (currval('orders_id_seq'), 2);";

/// The error that stopped the writer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WriteError {
    pub(crate) message: String,
    /// Whether the connection ended, and not just the statement.
    pub(crate) is_disconnection: bool,
}

impl WriteError {
    fn of(error: &tokio_postgres::Error) -> Self {
        match error.as_db_error() {
            Some(error) => Self {
                message: error.to_string(),
                is_disconnection: error.severity() == "FATAL",
            },
            None => Self {
                message: error.to_string(),
                is_disconnection: true,
            },
        }
    }
}

/// An order whose commit the server has acknowledged.
#[derive(Debug, Clone, Copy)]
pub struct Order {
    /// The key in `shop.orders`.
    pub id: i64,
    /// When the application got the acknowledgement.
    pub acknowledged: Instant,
}

/// The acknowledged orders. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct OrderLog(Arc<Mutex<Vec<Order>>>);

impl OrderLog {
    /// Returns all orders so far, the oldest first.
    #[must_use]
    pub fn list(&self) -> Vec<Order> {
        self.0.lock().clone()
    }

    fn add(&self, id: i64) {
        let acknowledged = Instant::now();
        self.0.lock().push(Order { id, acknowledged });
    }
}

/// A client that writes until it is stopped, or sees an error.
#[derive(Debug)]
pub(crate) struct Writer {
    orders: OrderLog,
    error: Arc<Mutex<Option<WriteError>>>,
    thread: BackgroundLoop,
}

impl Writer {
    pub(crate) fn start(pooler_port: u16, database: &str, orders: OrderLog) -> Self {
        let error = Arc::new(Mutex::new(None));
        let shared_error = Arc::clone(&error);
        let shared_orders = orders.clone();
        let database = database.to_owned();
        let thread = BackgroundLoop::start(async move |is_stopped| {
            let client = connect_to_pooler(pooler_port, &database).await;
            let request = format!("BEGIN; {PLACE_ORDER} COMMIT");
            while !is_stopped.load(Ordering::Relaxed) {
                match query_column(&client, &request).await {
                    Ok(ids) => shared_orders.add(ids[0].parse().expect("an id")),
                    Err(error) => {
                        *shared_error.lock() = Some(WriteError::of(&error));
                        return;
                    }
                }
                tokio::time::sleep(PAUSE).await;
            }
        });
        Self {
            orders,
            error,
            thread,
        }
    }

    pub(crate) fn order_log(&self) -> OrderLog {
        self.orders.clone()
    }

    pub(crate) fn list_orders(&self) -> Vec<i64> {
        self.orders.list().iter().map(|order| order.id).collect()
    }

    pub(crate) fn error(&self) -> Option<WriteError> {
        self.error.lock().clone()
    }

    /// Waits for the next commit, unless the writer has ended.
    pub(crate) fn wait_for_commit(&self) {
        let count = || self.orders.0.lock().len();
        let before = count();
        let has_moved = wait_until(|| count() > before || !self.thread.is_running());
        assert!(has_moved, "the application's write hangs");
    }

    pub(crate) fn wait_for_error(&self) -> WriteError {
        wait_until(|| !self.thread.is_running());
        self.error().expect("the application can no longer write")
    }

    pub(crate) fn stop(&mut self) {
        self.thread.stop();
    }
}
