#![no_main]
use eraft_fuzz::REDIS as TARGET;

include!("../target.rs");
