//! The CLI ends quietly when the reader of its output has left, as in `backlot … | head`.

use std::process::Command;

#[test]
fn a_closed_pipe_is_not_reported_as_an_error() {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut backlot = Command::new(env!("CARGO_BIN_EXE_backlot"));
    let output = backlot.args(["completion", "bash"]).stdout(writer).output();
    let output = output.unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    assert_eq!(output.status.code(), Some(141));
}
