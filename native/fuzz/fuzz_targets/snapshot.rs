#![no_main]
use eraft_core::fuzz::SNAPSHOT as TARGET;

include!("../target.rs");
