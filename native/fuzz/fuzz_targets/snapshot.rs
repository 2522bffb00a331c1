#![no_main]
use eraft_fuzz::SNAPSHOT as TARGET;

include!("../target.rs");
