//! Keeps control characters out of the terminal.
//!
//! Statuses and events repeat text that any tenant can write. An escape sequence in it could rewrite
//! an administrator's screen or clipboard (CVE-2021-25743 in kubectl). The macros here replace the
//! standard ones in the whole program, so that no command can forget to escape.

use std::fmt::Write as _;
use std::io::{ErrorKind, Write as _};

/// The exit code that shells report for a program that SIGPIPE has ended.
const EXIT_BROKEN_PIPE: i32 = 141;

macro_rules! print {
    ($($argument:tt)*) => { $crate::terminal::write_to_stdout(&format!($($argument)*)) };
}

macro_rules! println {
    ($($argument:tt)*) => { print!("{}\n", format_args!($($argument)*)) };
}

macro_rules! eprint {
    ($($argument:tt)*) => { std::eprint!("{}", $crate::terminal::escape(&format!($($argument)*))) };
}

macro_rules! eprintln {
    ($($argument:tt)*) => { std::eprintln!("{}", $crate::terminal::escape(&format!($($argument)*))) };
}

/// Prints escaped text. Exits if it cannot be written, quietly if a reader such as `head` has left.
pub fn write_to_stdout(text: &str) {
    match std::io::stdout().write_all(escape(text).as_bytes()) {
        Ok(()) => {}
        Err(error) if error.kind() == ErrorKind::BrokenPipe => std::process::exit(EXIT_BROKEN_PIPE),
        Err(error) => {
            eprintln!("error: cannot write the output: {error}");
            std::process::exit(1)
        }
    }
}

/// Writes control characters other than newline and tab as `\u001b`, which keeps JSON valid. The same
/// applies to the characters that reorder text.
pub fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        let reorders = matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if reorders || character.is_control() && !matches!(character, '\n' | '\t') {
            let _ = write!(escaped, "\\u{:04x}", u32::from(character));
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// Writes line breaks as `\n`, so that a tenant's text cannot imitate further lines of the output.
pub fn single_line(text: &str) -> String {
    text.trim_end().replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_newlines_and_tabs_reach_the_terminal() {
        assert_eq!(
            super::escape("é\t\u{1b}[2J\r\u{9b}\u{202e}\n"),
            "é\t\\u001b[2J\\u000d\\u009b\\u202e\n"
        );
    }
}
