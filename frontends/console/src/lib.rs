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
//! | `layout`, `ui`, `chart` | the frame of a page, and the components that pages share |

mod assets;
mod changes;
mod chart;
mod context;
mod guard;
mod layout;
mod overview;
mod pages;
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
