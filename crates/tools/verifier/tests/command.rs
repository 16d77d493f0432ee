//! Tests the exit codes and output streams of the `ottla-verifier` command.

use std::{
    io::Write,
    path::Path,
    process::{Command, Output, Stdio},
};

fn run(arguments: &[&str], input: &str) -> Output {
    let mut child = Command::new(env!("CARGO_BIN_EXE_ottla-verifier"))
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the command starts");
    let mut stdin = child.stdin.take().expect("it has an input");
    // The command may exit before reading all of its input.
    let _ = stdin.write_all(input.as_bytes());
    drop(stdin);
    child.wait_with_output().expect("the command ends")
}

fn golden(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("golden")
        .join(name);
    path.to_str().expect("the path is text").to_owned()
}

#[test]
fn the_exit_code_reports_the_verdict() {
    for (name, code) in [
        ("committed-offset-went-back-near.jsonl", 0),
        ("committed-offset-went-back-fires.jsonl", 1),
        ("missing.jsonl", 2),
        ("committed-offset-went-back-fires.expected", 2),
        ("evidence-few-ok.jsonl", 3),
    ] {
        let output = run(&[&golden(name)], "");
        assert_eq!(output.status.code(), Some(code), "{name}");
        assert_eq!(output.stdout.is_empty(), code == 2, "{name}");
        assert_eq!(output.stderr.is_empty(), code != 2, "{name}");
    }
}

#[test]
fn standard_input_and_json_output_give_the_same_verdict() {
    let history = std::fs::read_to_string(golden("committed-offset-went-back-fires.jsonl"))
        .expect("the golden is there");
    let output = run(&["--output", "json", "-"], &history);
    assert_eq!(output.status.code(), Some(1));
    let verdict: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(verdict["decision"], "anomalies");
    assert_eq!(verdict["groups"][0]["rule"], "committed-offset-went-back");
    assert_eq!(verdict["groups"][0]["findings"][0]["witness"][0]["line"], 3);
}
