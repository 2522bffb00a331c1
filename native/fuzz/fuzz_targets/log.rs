#![no_main]
use eraft_core::fuzz::LOG as TARGET;

include!("../target.rs");
