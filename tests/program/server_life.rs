//! The life of a server, through the program and real sockets: how it starts, reloads, reports and ends.
#![cfg(unix)]

mod alerting;
mod api;
mod asking;
mod backups;
mod commits;
mod disk;
mod drilling;
mod dynamic_guard;
mod emptied;
mod expecting;
mod failing_back;
mod files_of_others;
mod following;
mod guards;
mod killing;
mod last_good;
mod maps;
mod orders;
mod proving;
mod receivers;
mod rejected_updates;
mod reloading;
mod reporting;
mod reused;
mod showing;
mod signing;
mod starting;
mod systemd;
mod tap;
mod telling;
mod unlocated;
mod watching;
mod writing;
