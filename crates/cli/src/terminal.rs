//! Keeps control characters out of the terminal.
//!
//! Statuses and events repeat text that any tenant can write. An escape sequence in it could rewrite
//! an administrator's screen or clipboard (CVE-2021-25743 in kubectl). The macros here replace the
//! standard ones in the whole program, so that no command can forget to escape.

use std::fmt::Write as _;

macro_rules! print {
    ($($argument:tt)*) => { std::print!("{}", $crate::terminal::escape(&format!($($argument)*))) };
}

macro_rules! println {
    ($($argument:tt)*) => { std::println!("{}", $crate::terminal::escape(&format!($($argument)*))) };
}

macro_rules! eprint {
    ($($argument:tt)*) => { std::eprint!("{}", $crate::terminal::escape(&format!($($argument)*))) };
}

macro_rules! eprintln {
    ($($argument:tt)*) => { std::eprintln!("{}", $crate::terminal::escape(&format!($($argument)*))) };
}

/// Writes control characters other than newline and tab as `\u001b`, which keeps JSON valid.
pub fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() && !matches!(character, '\n' | '\t') {
            let _ = write!(escaped, "\\u{:04x}", u32::from(character));
        } else {
            escaped.push(character);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_newlines_and_tabs_reach_the_terminal() {
        assert_eq!(
            super::escape("é\t\u{1b}[2J\r\u{9b}\n"),
            "é\t\\u001b[2J\\u000d\\u009b\n"
        );
    }
}
