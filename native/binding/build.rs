//! Sets the linker flags of the Node addon. They include `-z nodelete`, so that an exiting worker
//! thread never unloads the library.

/// The libc calls that src/errno_shim.rs and src/static_destructors.rs intercept.
const WRAPPED_CALLS: [&str; 8] = [
    "open",
    "write",
    "pwrite",
    "fallocate",
    "rename",
    "fsync",
    "fdatasync",
    "__cxa_atexit",
];

fn main() {
    napi_build::setup();
    if std::env::var("CARGO_CFG_TARGET_OS").as_deref() == Ok("linux") {
        for call in WRAPPED_CALLS {
            // Zig, which links the release builds, accepts only this spelling of `--wrap`.
            println!("cargo:rustc-link-arg-cdylib=-Wl,-wrap,{call}");
        }
    }
}
