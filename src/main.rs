//! The `katomic` binary, which runs the library's command line.

/// glibc's allocator keeps the memory of a burst of large requests. mimalloc returns it to the system.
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
