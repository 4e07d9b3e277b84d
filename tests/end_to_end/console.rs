//! The web console of a real process, over HTTP and in a browser.

mod browser;
mod continuous;
mod fixture;
mod forms;
mod front_ends;
mod guards;
mod history;
mod notifications;
mod pages;
mod pictures;
mod sessions;
mod setup;
mod standbys;
