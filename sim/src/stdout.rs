//! `print!` and `println!` for the whole crate. Those of the standard library panic if the reader has left, as `head` does.

use std::io::{ErrorKind, Write};

/// The exit status that a shell shows for a process that SIGPIPE has ended.
const BROKEN_PIPE: i32 = 141;
const CANNOT_RUN: i32 = 2;

macro_rules! print {
    ($($arguments:tt)*) => {
        $crate::stdout::write(&format!($($arguments)*))
    };
}

macro_rules! println {
    () => {
        print!("\n")
    };
    ($($arguments:tt)*) => {
        print!("{}\n", format_args!($($arguments)*))
    };
}

/// Exits if the output cannot be written.
pub(crate) fn write(text: &str) {
    match std::io::stdout().write_all(text.as_bytes()) {
        Ok(()) => {}
        Err(error) if error.kind() == ErrorKind::BrokenPipe => std::process::exit(BROKEN_PIPE),
        Err(error) => {
            eprintln!("weir-sim: cannot write to standard output: {error}");
            std::process::exit(CANNOT_RUN);
        }
    }
}
