//! Sends notifications by webhook and mail.
