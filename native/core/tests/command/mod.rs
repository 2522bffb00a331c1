//! Validation of client commands.

mod verify;
