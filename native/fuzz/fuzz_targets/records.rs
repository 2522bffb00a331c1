#![no_main]
use eraft_fuzz::RECORDS as TARGET;

include!("../target.rs");
