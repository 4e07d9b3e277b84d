//! Users.

use holdfast_client::v1;
use serde::Serialize;

use crate::output::Table;

/// Users, without any password data.
#[derive(Debug, Serialize)]
pub(crate) struct UsersView {
    users: Vec<v1::User>,
}

impl From<Vec<v1::User>> for UsersView {
    fn from(users: Vec<v1::User>) -> Self {
        Self { users }
    }
}

impl UsersView {
    pub(crate) fn text(&self) -> String {
        let mut table = Table::new(&["user", "created", "password changed"]);
        for user in &self.users {
            table.row([
                user.name.clone(),
                user.created.clone(),
                match user.changed.as_str() {
                    "" => "no password".to_owned(),
                    changed => changed.to_owned(),
                },
            ]);
        }
        if table.is_empty() {
            "there are no users".to_owned()
        } else {
            table.to_string()
        }
    }
}
