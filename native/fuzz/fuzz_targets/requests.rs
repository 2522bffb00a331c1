#![no_main]
use eraft_core::fuzz::REQUESTS as TARGET;

include!("../target.rs");
