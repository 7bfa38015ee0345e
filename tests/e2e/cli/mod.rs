//! The command line.

mod bench;
pub mod commands;
mod faulty_server;
pub mod interactive;
mod scripting;
