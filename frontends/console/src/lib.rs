//! The web console, a front end over `ControlApi`.
//!
//! The server renders every page as HTML, and every action is a form. A small script keeps pages
//! current. Only the timeline and the restore form depend on script. A request passes through
//! these modules:
//!
//! | module | job |
//! |---|---|
//! | `server` | connections, limits, response headers and compression |
//! | `guard` | refuses foreign hosts, other sites and unencrypted connections |
//! | `session` | cookies, form tokens, logging in and out |
//! | `routes` | builds the `Context` of the request, and calls the page |
//! | `layout`, `ui`, `chart` | the frame of a page, and its plain elements |
//! | `components` | the parts that several pages show |
//! | `lookup`, `backup_access` | find the objects, stores and keys that a request names |
//!
//! No page imports another page.

mod assets;
mod backup_access;
mod changes;
mod chart;
mod components;
mod context;
mod guard;
mod layout;
mod lookup;
mod overview;
mod pages;
mod params;
mod reply;
mod restore;
mod routes;
mod server;
mod session;
mod setup;
mod source;
mod standbys;
mod ui;

pub use server::ConsoleServer;
