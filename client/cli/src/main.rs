//! The `tidemill` command line.

fn main() -> std::process::ExitCode {
    tidemill_cli::main()
}
