#![no_main]
use eraft_fuzz::FILES as TARGET;

include!("../target.rs");
