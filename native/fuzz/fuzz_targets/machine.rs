#![no_main]
use eraft_core::fuzz::MACHINE as TARGET;

include!("../target.rs");
