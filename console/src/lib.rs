//! The web console, a front end over `ControlApi`.
