//! The `katomic` binary: parses the command line and hands over to the library.

/// glibc's allocator keeps what a burst of large requests took; this one gives it back.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[cfg(not(feature = "simulation"))]
fn main() -> std::process::ExitCode {
    katomic::cli::run()
}

#[cfg(feature = "simulation")]
fn main() -> Result<(), &'static str> {
    Err("this binary was built with the `simulation` feature, which is for the simulator's tests only")
}
