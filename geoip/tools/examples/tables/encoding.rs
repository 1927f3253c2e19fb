//! Encoding shared by both table files: a text header, LEB128 numbers and Zstandard compression.

use std::io::Write;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

/// Builds the text header of a table of `kind`, including the empty line that ends it.
pub fn build_header(
    kind: &str,
    source: &str,
    build_epoch: u64,
    extra_fields: &[(&str, &str)],
) -> anyhow::Result<Vec<u8>> {
    let date = jiff::Timestamp::from_second(build_epoch.try_into()?)?.strftime("%F");
    let mut text =
        format!("steerdns {kind} table 1\nsource: {source}\ndate: {date}\nbuild-epoch: {build_epoch}\n");
    text.extend(extra_fields.iter().map(|(key, value)| format!("{key}: {value}\n")));
    ensure!(text.lines().count() == 4 + extra_fields.len(), "an attribution option contains a line break");
    Ok((text + "\n").into_bytes())
}

/// Appends a number in LEB128: 7 bits per byte, least significant first.
pub fn push_leb128(bytes: &mut Vec<u8>, mut number: u64) {
    while number > 0x7f {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
}

/// Compresses `payload` into one Zstandard frame.
pub fn compress(payload: &[u8]) -> anyhow::Result<Vec<u8>> {
    let mut zstd = Command::new("zstd")
        .args(["-19", "--no-progress", "--stdout", &format!("--stream-size={}", payload.len())])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .context("cannot run `zstd`; install it (Debian: zstd)")?;
    let mut stdin = zstd.stdin.take().expect("stdin is piped");
    let (write_result, output) = std::thread::scope(|scope| {
        let writer = scope.spawn(move || stdin.write_all(payload));
        let output = zstd.wait_with_output();
        (writer.join().expect("the writer does not panic"), output)
    });
    let output = output?;
    ensure!(output.status.success(), "`zstd` failed: {}", output.status);
    write_result?;
    Ok(output.stdout)
}
