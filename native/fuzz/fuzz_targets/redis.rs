#![no_main]
use eraft_core::fuzz::REDIS as TARGET;

include!("../target.rs");
