#![no_main]
use eraft_fuzz::ROWS as TARGET;

include!("../target.rs");
