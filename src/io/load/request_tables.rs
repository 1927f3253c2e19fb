//! The tables that spare requests from parsing a GeoIP database: the client locations for the world map and the
//! history, and each database's record table for explanations. They move from memory to the
//! [map cache](super::map_cache) after a load. Their files stay open, so deleting the cache breaks no request.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use super::cache_file::{ChecksummedFile, write_checksummed};
use steerdns_core::authority::impact::client_locations::ClientLocations;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::topology::geo::codec::ByteSink;
use steerdns_core::topology::geo::location_table::LocationTable;
use steerdns_core::topology::geo::mmdb_file::RandomAccessFile;

/// The first bytes of each file. The last byte is the format version.
const MAGIC: [u8; 8] = *b"steertb\x01";

/// The tables for one set of geolocation sources.
#[derive(Debug)]
pub(super) struct RequestTables {
    /// The file of each table.
    pub(super) paths: Vec<PathBuf>,
    /// The client locations, followed by the record tables. They are saved at a reduced thread priority, so
    /// no lock is held meanwhile.
    tables: Vec<Mutex<Arc<StoredTable>>>,
}

#[derive(Debug)]
enum StoredTable {
    /// The source of client locations that are not computed yet, so that they do not delay a load.
    Pending(Arc<LocationTable>),
    Memory(Vec<u8>),
    File(ChecksummedFile),
}

impl RequestTables {
    pub(super) fn new(
        paths: Vec<PathBuf>,
        locations: Arc<LocationTable>,
        record_tables: impl Iterator<Item = Vec<u8>>,
    ) -> RequestTables {
        let tables =
            [StoredTable::Pending(locations)].into_iter().chain(record_tables.map(StoredTable::Memory));
        RequestTables { paths, tables: tables.map(Arc::new).map(Mutex::new).collect() }
    }

    /// Returns `None` if a file is missing or corrupt.
    pub(super) fn open(paths: Vec<PathBuf>) -> Option<RequestTables> {
        let files = paths.iter().map(|path| ChecksummedFile::open(path, MAGIC).ok());
        let tables =
            files.map(|file| Some(Mutex::new(Arc::new(StoredTable::File(file?))))).collect::<Option<_>>()?;
        Some(RequestTables { paths, tables })
    }

    pub(super) fn read_client_locations(&self) -> io::Result<ClientLocations> {
        let locations = match &*self.table(0) {
            StoredTable::Pending(table) => Some(ClientLocations::new(table)),
            StoredTable::Memory(bytes) => ClientLocations::decode(bytes),
            StoredTable::File(file) => ClientLocations::decode(&file.read_payload()?),
        };
        locations.ok_or_else(|| io::ErrorKind::InvalidData.into())
    }

    /// Passes the record table of the database with this index to `read`.
    pub(super) fn with_record_table<T>(
        &self,
        index: usize,
        read: impl FnOnce(&dyn RandomAccessFile) -> T,
    ) -> T {
        match &*self.table(1 + index) {
            StoredTable::Pending(_) => unreachable!("record tables are complete after a load"),
            StoredTable::Memory(bytes) => read(bytes),
            StoredTable::File(file) => read(file),
        }
    }

    /// Writes the tables that are not on disk. After a failure, a table stays in memory.
    pub(super) fn save(&self) -> io::Result<()> {
        let mut result = Ok(());
        // The record tables go first, which frees their memory for computing the client locations.
        for index in (0..self.tables.len()).rev() {
            result = result.and(self.save_table(index));
        }
        result
    }

    fn table(&self, index: usize) -> Arc<StoredTable> {
        Arc::clone(&lock_ignore_poison(&self.tables[index]))
    }

    fn save_table(&self, index: usize) -> io::Result<()> {
        let path = &self.paths[index];
        let table = self.table(index);
        let replace = |table| *lock_ignore_poison(&self.tables[index]) = Arc::new(table);
        let write = |encode: &dyn Fn(ByteSink<'_>)| {
            write_checksummed(path, MAGIC, encode)?;
            ChecksummedFile::open(path, MAGIC)
        };
        let file = match &*table {
            StoredTable::File(_) if path.exists() => return Ok(()),
            StoredTable::File(file) => {
                let bytes = file.read_payload()?;
                write(&|sink| sink(&bytes))?
            }
            StoredTable::Memory(bytes) => write(&|sink| sink(bytes))?,
            StoredTable::Pending(table) => {
                let locations = ClientLocations::new(table);
                write(&|sink| locations.encode(sink)).inspect_err(|_| {
                    let mut bytes = Vec::new();
                    locations.encode(&mut |chunk| bytes.extend_from_slice(chunk));
                    replace(StoredTable::Memory(bytes));
                })?
            }
        };
        replace(StoredTable::File(file));
        Ok(())
    }
}
