//! The task manager's program. Its code is in the library, because each crate that awaits a future compiles it again.

fn main() -> std::process::ExitCode {
    tidemill_taskmanager::main()
}
