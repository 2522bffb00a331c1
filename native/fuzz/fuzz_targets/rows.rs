#![no_main]
use eraft_core::fuzz::ROWS as TARGET;

include!("../target.rs");
