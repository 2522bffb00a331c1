#![no_main]
use eraft_fuzz::MACHINE as TARGET;

include!("../target.rs");
