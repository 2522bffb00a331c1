#![no_main]
use eraft_fuzz::REQUESTS as TARGET;

include!("../target.rs");
