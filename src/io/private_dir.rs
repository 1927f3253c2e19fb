//! Creates directories that only the server's user can access: the state directory and its subdirectories.

use std::fs::DirBuilder;
use std::io;
use std::path::Path;

/// Creates a directory and any missing parents with mode 700, regardless of the umask. An existing directory
/// keeps its mode.
pub fn create_private_dir(directory: &Path) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    builder.recursive(true);
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(directory)
}
