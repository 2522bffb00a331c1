#![no_main]
use eraft_fuzz::LOG as TARGET;

include!("../target.rs");
