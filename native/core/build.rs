//! Compiles Lua as it is published, with `meter.h` in front of each file.

use std::env;

const ROOM: &str = "src/redis/lua";

fn main() {
    println!("cargo:rerun-if-changed={ROOM}/meter.h");
    println!("cargo:rerun-if-changed={ROOM}/meter.c");
    // Sums wrap and are rounded alike, whichever the compiler. `lua_src` takes flags from the environment alone.
    let given = env::var("CFLAGS").unwrap_or_default();
    let flags = format!("{given} -fwrapv -ffp-contract=off -include {ROOM}/meter.h");
    // SAFETY: there is no other thread.
    unsafe { env::set_var("CFLAGS", flags) };
    lua_src::Build::new()
        .debug(false)
        .build(lua_src::Lua51)
        .print_cargo_metadata();
    cc::Build::new()
        .file(format!("{ROOM}/meter.c"))
        .compile("meter");
}
