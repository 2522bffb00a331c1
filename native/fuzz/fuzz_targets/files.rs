#![no_main]
use eraft_core::fuzz::FILES as TARGET;

include!("../target.rs");
