//! The `katomic` binary, which runs the library's command line.

/// glibc's allocator keeps the memory of a burst of large requests. mimalloc returns it to the system.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    katomic::cli::run()
}
