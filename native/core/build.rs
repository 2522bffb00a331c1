//! Compiles the unmodified Lua sources, with `meter.h` included before each file.

use std::env;

const LUA_DIR: &str = "src/redis/lua";

fn main() {
    println!("cargo:rerun-if-changed={LUA_DIR}/meter.h");
    println!("cargo:rerun-if-changed={LUA_DIR}/meter.c");
    // These flags make integer overflow and floating-point rounding identical across compilers.
    // `lua_src` accepts flags only through the environment.
    let existing_flags = env::var("CFLAGS").unwrap_or_default();
    let flags = format!("{existing_flags} -fwrapv -ffp-contract=off -include {LUA_DIR}/meter.h");
    // SAFETY: the build script is single-threaded at this point.
    unsafe { env::set_var("CFLAGS", flags) };
    lua_src::Build::new()
        .debug(false)
        .build(lua_src::Lua51)
        .print_cargo_metadata();
    cc::Build::new()
        .file(format!("{LUA_DIR}/meter.c"))
        .compile("meter");
}
