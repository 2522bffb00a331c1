//! Compiles the unmodified Lua sources, with `meter.h` included before each file.

use std::env;

const ROOM: &str = "src/redis/lua";

fn main() {
    println!("cargo:rerun-if-changed={ROOM}/meter.h");
    println!("cargo:rerun-if-changed={ROOM}/meter.c");
    // These flags make integer overflow and floating-point rounding identical across compilers.
    // `lua_src` accepts flags only through the environment.
    let given = env::var("CFLAGS").unwrap_or_default();
    let flags = format!("{given} -fwrapv -ffp-contract=off -include {ROOM}/meter.h");
    // SAFETY: the build script is single-threaded at this point.
    unsafe { env::set_var("CFLAGS", flags) };
    lua_src::Build::new()
        .debug(false)
        .build(lua_src::Lua51)
        .print_cargo_metadata();
    cc::Build::new()
        .file(format!("{ROOM}/meter.c"))
        .compile("meter");
}
