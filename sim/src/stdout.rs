//! `print!`, `eprint!` and their `ln` forms for the whole crate. Those of the standard library panic if the reader has left, as `head` does.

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

macro_rules! eprint {
    ($($arguments:tt)*) => {
        $crate::stdout::write_to_stderr(&format!($($arguments)*))
    };
}

macro_rules! eprintln {
    () => {
        eprint!("\n")
    };
    ($($arguments:tt)*) => {
        eprint!("{}\n", format_args!($($arguments)*))
    };
}

/// Exits if the output cannot be written.
pub(crate) fn write(text: &str) {
    write_or_exit(std::io::stdout(), text);
}

/// The same for standard error.
pub(crate) fn write_to_stderr(text: &str) {
    write_or_exit(std::io::stderr(), text);
}

fn write_or_exit(mut output: impl Write, text: &str) {
    match output.write_all(text.as_bytes()) {
        Ok(()) => {}
        Err(error) if error.kind() == ErrorKind::BrokenPipe => std::process::exit(BROKEN_PIPE),
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "weir-sim: cannot write its output: {error}");
            std::process::exit(CANNOT_RUN);
        }
    }
}
