//! Detects archives and compressed files, such as downloads that were not unpacked, where their contents are
//! expected.

/// An archive or compression format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArchiveFormat {
    /// gzip (RFC 1952), which may contain a tar archive.
    Gzip,
    /// Uncompressed tar.
    Tar,
    Zip,
    Bzip2,
    Xz,
    /// Zstandard (RFC 8878).
    Zstd,
    Lz4,
    SevenZip,
    Rar,
}

/// The offset of `ustar` in the first header of a tar archive.
const TAR_MAGIC_OFFSET: usize = 257;

impl ArchiveFormat {
    /// Detects the format from the magic bytes at the start of a file.
    pub fn detect(bytes: &[u8]) -> Option<ArchiveFormat> {
        let tar_magic = bytes.get(TAR_MAGIC_OFFSET..).unwrap_or_default();
        Some(match bytes {
            [0x1f, 0x8b, 8, ..] => ArchiveFormat::Gzip,
            [b'P', b'K', 3, 4, ..] => ArchiveFormat::Zip,
            [b'B', b'Z', b'h', _, b'1', b'A', b'Y', b'&', ..] => ArchiveFormat::Bzip2,
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => ArchiveFormat::Xz,
            [0x28, 0xb5, 0x2f, 0xfd, ..] => ArchiveFormat::Zstd,
            [0x04, 0x22, 0x4d, 0x18, ..] => ArchiveFormat::Lz4,
            [b'7', b'z', 0xbc, 0xaf, 0x27, 0x1c, ..] => ArchiveFormat::SevenZip,
            [b'R', b'a', b'r', b'!', 0x1a, 0x07, ..] => ArchiveFormat::Rar,
            _ if tar_magic.starts_with(b"ustar\0") || tar_magic.starts_with(b"ustar  \0") => {
                ArchiveFormat::Tar
            }
            _ => return None,
        })
    }

    /// Returns the command that extracts such a file to standard output. The file's path must be appended.
    pub fn extract_command(self) -> &'static str {
        match self {
            ArchiveFormat::Gzip => "gzip -dc",
            ArchiveFormat::Tar => "tar xOf",
            ArchiveFormat::Zip => "unzip -p",
            ArchiveFormat::Bzip2 => "bzip2 -dc",
            ArchiveFormat::Xz => "xz -dc",
            ArchiveFormat::Zstd => "zstd -dc",
            ArchiveFormat::Lz4 => "lz4 -dc",
            ArchiveFormat::SevenZip => "7z x -so",
            ArchiveFormat::Rar => "unrar p -inul",
        }
    }

    /// Returns the text that follows the file's path in an error: what the file is, and how to unpack it.
    pub fn error_message(self) -> &'static str {
        match self {
            ArchiveFormat::Gzip => {
                "is a gzip archive: unpack it with `gunzip`, or with `tar xzf` if it is a .tar.gz"
            }
            ArchiveFormat::Tar => "is a tar archive: unpack it with `tar xf`",
            ArchiveFormat::Zip => {
                "is a zip archive: unpack it with `unzip`, or save it as CSV if it is a spreadsheet"
            }
            ArchiveFormat::Bzip2 => "is a bzip2 archive: unpack it with `bunzip2`",
            ArchiveFormat::Xz => "is an xz archive: unpack it with `unxz`",
            ArchiveFormat::Zstd => "is a Zstandard archive: unpack it with `unzstd`",
            ArchiveFormat::Lz4 => "is an LZ4 archive: unpack it with `unlz4`",
            ArchiveFormat::SevenZip => "is a 7-Zip archive: unpack it with `7z x`",
            ArchiveFormat::Rar => "is a RAR archive: unpack it with `unrar x`",
        }
    }
}
