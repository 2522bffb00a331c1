//! Compiles the unmodified Lua sources, with `meter.h` and `portable.h` included before each file.

use std::env;

const LUA_DIR: &str = "src/lua";

fn main() {
    for file in ["meter.c", "meter.h", "portable.h"] {
        println!("cargo:rerun-if-changed={LUA_DIR}/{file}");
    }
    // These flags make integer overflow, floating-point rounding and the sign of `char` identical
    // across compilers and processors.
    // `lua_src` accepts flags only through the environment.
    let existing_flags = env::var("CFLAGS").unwrap_or_default();
    let flags = format!(
        "{existing_flags} -fwrapv -ffp-contract=off -fsigned-char -include {LUA_DIR}/meter.h"
    );
    // SAFETY: the build script is single-threaded at this point.
    unsafe { env::set_var("CFLAGS", flags) };
    let lua = lua_src::Build::new().debug(false).build(lua_src::Lua51);
    lua.print_cargo_metadata();
    cc::Build::new()
        .include(lua.include_dir())
        .file(format!("{LUA_DIR}/meter.c"))
        .compile("meter");
}
