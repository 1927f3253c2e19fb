//! Keeps the generated pages of the manual in step with the program.

use std::fs;
use std::path::Path;

/// Asserts that the file at `path`, relative to the repository, contains `expected`. With
/// `STEERDNS_DOCS=renew`, writes the file instead.
pub fn assert_page_is_current(path: &str, expected: &str) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    if std::env::var("STEERDNS_DOCS").as_deref() == Ok("renew") {
        fs::write(&file, expected).unwrap();
    }
    assert!(
        fs::read_to_string(&file).unwrap() == expected,
        "{path} is out of date; run `STEERDNS_DOCS=renew cargo test page_is_up_to_date`"
    );
}
