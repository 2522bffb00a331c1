#![no_main]
use eraft_core::fuzz::RECORDS as TARGET;

include!("../target.rs");
