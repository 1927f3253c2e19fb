//! Stores the time series of the dashboard's graphs in `series.bin`.
//!
//! The file is a log. Each save appends only the buckets that have changed, and a later record replaces an
//! earlier one for the same time. When the log has doubled in size, it is rewritten without the outdated
//! records. With 500 clusters, JSON would be twice as large, and rewriting the file on each save would write
//! 50 times as much. Appends are not synced, and a checksum detects a record that a power failure cut short.
//!
//! ```text
//! file     HEADER, then records
//! record   length (u32), CRC-32 (u32), and that many bytes: names or a bucket. Numbers are big-endian.
//! names    NAMES_TAG (u8), then the names of the following buckets' clusters, each ending in a newline
//! bucket   range (u8), number (u64), measured_ms (u32), responses (7 × u64), has nodes (u8), healthy (u32),
//!          total (u32), then for each cluster: answers (f32), probes (u32), probe_sum_ms (f32), state (u8),
//!          healthy (u16), total (u16), then optionally for each cluster: out of rotation (u8), load (u16),
//!          load of the fullest node (u16)
//! ```

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf, BufMut, TryGetError};

use super::{preserve_corrupt_file, read_bytes, write_atomically};
use steerdns_core::observability::alert::display_state::DisplayState;
use steerdns_core::observability::series::sample::{
    ClusterSample, HealthyNodeCount, SampledClusterHealth, SampledLoad, SeriesSample,
};
use steerdns_core::observability::series::store::{SeriesBucket, SeriesRange, SeriesStore};

/// The file that stores the time series. Backups exclude it, because earlier releases would reject them
/// otherwise.
pub const SERIES_FILE: &str = "series.bin";
/// The start of the file, with the version of its format.
const HEADER: &[u8] = b"steerdns series 1\n";
/// The first byte of a record that lists cluster names.
const NAMES_TAG: u8 = 0xff;
/// The cluster states, by their number in the file. Any other number means that the state is not known.
const STORED_STATES: [DisplayState; 12] = [
    DisplayState::Up,
    DisplayState::HeldUp,
    DisplayState::Suspect,
    DisplayState::PartlyDown,
    DisplayState::Down,
    DisplayState::Draining,
    DisplayState::Drained,
    DisplayState::TakenOut,
    DisplayState::PartlyOut,
    DisplayState::Unused,
    DisplayState::Starting,
    DisplayState::Unknown,
];
/// Stands for the load of a cluster without reports.
const NO_LOAD: u16 = u16::MAX;
/// The file is not rewritten while it is smaller than this, because appending needs no sync.
const MIN_REWRITE_BYTES: usize = 64 << 10;

/// Saves the time series to the state directory.
#[derive(Debug)]
pub struct SeriesFile {
    directory: PathBuf,
    /// The length of the file's valid contents; 0 if there are none.
    valid_len: usize,
    /// The length of the file without outdated records, when that was last determined.
    compact_len: usize,
    /// The revision of the time series that the file contains.
    saved_revision: u64,
}

impl SeriesFile {
    /// Returns the writer for later saves, the series (empty if there is no file), and a warning if the file
    /// is damaged. The records before the damage are still used.
    pub fn load(directory: &Path) -> (SeriesFile, SeriesStore, Option<String>) {
        let path = directory.join(SERIES_FILE);
        let mut store = SeriesStore::default();
        let reject = |reason: &str| {
            let (Ok(outcome) | Err(outcome)) = preserve_corrupt_file(&path);
            format!("cannot load {}: {reason}; the dashboard's graphs start empty; {outcome}", path.display())
        };
        let (valid_len, warning) = match read_bytes(&path) {
            Ok(None) => (0, None),
            Ok(Some(bytes)) if bytes.starts_with(HEADER) => {
                let valid_len = HEADER.len() + replay_records(&bytes[HEADER.len()..], &mut store);
                let warning = format!(
                    "{} is damaged after {valid_len} bytes; the dashboard's graphs may have a gap",
                    path.display()
                );
                (valid_len, (valid_len < bytes.len()).then_some(warning))
            }
            Ok(Some(_)) => (0, Some(reject("unsupported format"))),
            Err(reason) => (0, Some(reject(&reason))),
        };
        let compact_len = HEADER.len() + encode_records(&store, 0).len();
        let file = SeriesFile {
            directory: directory.to_owned(),
            valid_len,
            compact_len,
            saved_revision: store.revision(),
        };
        (file, store, warning)
    }

    /// Saves the changes to `store`, which [`SeriesFile::load`] returned, since the last successful save.
    /// Returns the number of bytes written.
    pub fn save(&mut self, store: &SeriesStore) -> io::Result<usize> {
        if store.revision() == self.saved_revision {
            return Ok(0);
        }
        let path = self.directory.join(SERIES_FILE);
        let changes = encode_records(store, self.saved_revision);
        // The length differs if the file was deleted or damaged, or if the last append failed halfway.
        let is_intact = self.valid_len > 0
            && fs::metadata(&path).is_ok_and(|metadata| metadata.len() == self.valid_len as u64);
        let has_room = self.valid_len + changes.len() <= (2 * self.compact_len).max(MIN_REWRITE_BYTES);
        let append = || File::options().append(true).open(&path)?.write_all(&changes);
        let written = if is_intact && has_room && append().is_ok() {
            self.valid_len += changes.len();
            changes.len()
        } else {
            let bytes = [HEADER, encode_records(store, 0).as_slice()].concat();
            write_atomically(&self.directory, SERIES_FILE, &bytes)?;
            self.valid_len = bytes.len();
            self.compact_len = bytes.len();
            bytes.len()
        };
        self.saved_revision = store.revision();
        Ok(written)
    }
}

/// Encodes the buckets that changed after `revision` as checksummed records.
fn encode_records(store: &SeriesStore, revision: u64) -> Vec<u8> {
    let mut bytes: Vec<u8> = Vec::new();
    let mut names: Option<&Arc<[Arc<str>]>> = None;
    let mut put_record = |payload: Vec<u8>| {
        bytes.put_u32(payload.len() as u32);
        bytes.put_u32(crc32fast::hash(&payload));
        bytes.extend(payload);
    };
    for bucket in store.buckets_since(revision) {
        if names.replace(&bucket.sample.names) != Some(&bucket.sample.names) {
            let lines = bucket.sample.names.iter().flat_map(|name| name.bytes().chain(*b"\n"));
            put_record([NAMES_TAG].into_iter().chain(lines).collect());
        }
        put_record(encode_bucket(bucket));
    }
    bytes
}

/// The clusters' names are not included.
fn encode_bucket(SeriesBucket { range, number, sample }: &SeriesBucket) -> Vec<u8> {
    let mut bytes = vec![*range as u8];
    bytes.put_u64(*number);
    bytes.put_u32(sample.measured_ms);
    sample.responses.iter().for_each(|count| bytes.put_u64(*count));
    let nodes = sample.nodes.unwrap_or_default();
    bytes.put_u8(sample.nodes.is_some().into());
    bytes.put_u32(nodes.healthy);
    bytes.put_u32(nodes.total);
    for ClusterSample { answers, probes, probe_sum_ms, health, load: _ } in &sample.clusters {
        bytes.put_f32(*answers);
        bytes.put_u32(*probes);
        bytes.put_f32(*probe_sum_ms);
        let state = health.and_then(|health| STORED_STATES.iter().position(|state| *state == health.state));
        bytes.put_u8(state.map_or(u8::MAX, |number| number as u8));
        bytes.put_u16(health.map_or(0, |health| health.healthy));
        bytes.put_u16(health.map_or(0, |health| health.total));
    }
    for ClusterSample { health, load, .. } in &sample.clusters {
        bytes.put_u8(health.is_some_and(|health| health.is_out_of_rotation).into());
        bytes.put_u16(load.map_or(NO_LOAD, |load| load.cluster_percent));
        bytes.put_u16(load.map_or(NO_LOAD, |load| load.fullest_node_percent));
    }
    bytes
}

/// Loads `records`, the file without its header, up to the first damaged one. Returns the number of valid
/// bytes.
fn replay_records(records: &[u8], store: &mut SeriesStore) -> usize {
    // Each save repeats the names, which must not be in memory once per save.
    let mut known_names: HashMap<&[u8], Arc<[Arc<str>]>> = HashMap::new();
    let mut rest = records;
    let mut names = Arc::<[Arc<str>]>::default();
    while let Some(([tag, payload @ ..], after)) = split_record(rest) {
        if *tag == NAMES_TAG {
            let parse = || -> Arc<[Arc<str>]> {
                String::from_utf8_lossy(payload).split_terminator('\n').map(Arc::from).collect()
            };
            names = Arc::clone(known_names.entry(payload).or_insert_with(parse));
        } else {
            let Some(range) = SeriesRange::ALL.get(usize::from(*tag)) else { break };
            let Ok(bucket) = decode_bucket(*range, payload, &names) else { break };
            store.insert_bucket(bucket);
        }
        rest = after;
    }
    records.len() - rest.len()
}

/// Returns the first record's contents and the bytes after it, or `None` if it is incomplete or its checksum
/// is wrong.
fn split_record(mut bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let length = bytes.try_get_u32().ok()?;
    let checksum = bytes.try_get_u32().ok()?;
    bytes.split_at_checked(length as usize).filter(|(payload, _)| crc32fast::hash(payload) == checksum)
}

/// `bytes` has an entry for each cluster in `names`. Fails if it is too short.
fn decode_bucket(
    range: SeriesRange,
    mut bytes: &[u8],
    names: &Arc<[Arc<str>]>,
) -> Result<SeriesBucket, TryGetError> {
    let number = bytes.try_get_u64()?;
    let measured_ms = bytes.try_get_u32()?;
    let mut sample = SeriesSample { measured_ms, names: Arc::clone(names), ..SeriesSample::default() };
    for count in &mut sample.responses {
        *count = bytes.try_get_u64()?;
    }
    let has_nodes = bytes.try_get_u8()? != 0;
    let healthy = bytes.try_get_u32()?;
    let total = bytes.try_get_u32()?;
    sample.nodes = has_nodes.then_some(HealthyNodeCount { healthy, total });
    sample.clusters.reserve_exact(names.len());
    for _ in 0..names.len() {
        let answers = bytes.try_get_f32()?;
        let probes = bytes.try_get_u32()?;
        let probe_sum_ms = bytes.try_get_f32()?;
        let state = bytes.try_get_u8()?;
        let healthy = bytes.try_get_u16()?;
        let total = bytes.try_get_u16()?;
        let health = STORED_STATES.get(usize::from(state)).map(|&state| SampledClusterHealth {
            state,
            is_out_of_rotation: false,
            healthy,
            total,
        });
        sample.clusters.push(ClusterSample { answers, probes, probe_sum_ms, health, load: None });
    }

    // Earlier releases end the record here.
    if !bytes.is_empty() {
        for cluster in &mut sample.clusters {
            let is_out_of_rotation = bytes.try_get_u8()? != 0;
            if let Some(health) = &mut cluster.health {
                health.is_out_of_rotation = is_out_of_rotation;
            }
            let cluster_percent = bytes.try_get_u16()?;
            let fullest_node_percent = bytes.try_get_u16()?;
            cluster.load =
                (cluster_percent != NO_LOAD).then_some(SampledLoad { cluster_percent, fullest_node_percent });
        }
    }
    Ok(SeriesBucket { range, number, sample })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// A Unix time at which a step of every range starts.
    const START_SECS: u64 = 1_800_000_000;

    /// Returns one second of traffic for `count` clusters with names of 15 characters, in all states.
    fn create_sample(count: usize) -> SeriesSample {
        let cluster = |index: usize| ClusterSample {
            answers: index as f32,
            probes: 3,
            probe_sum_ms: 1.5,
            health: STORED_STATES.get(index % 13).map(|&state| SampledClusterHealth {
                state,
                is_out_of_rotation: index.is_multiple_of(3),
                healthy: 9,
                total: 10,
            }),
            load: index
                .is_multiple_of(2)
                .then_some(SampledLoad { cluster_percent: 80, fullest_node_percent: 150 }),
        };
        SeriesSample {
            measured_ms: 1000,
            responses: [1, 2, 3, 4, 5, 6, 7],
            nodes: (count > 0).then_some(HealthyNodeCount { healthy: 4500, total: 5000 }),
            names: (0..count).map(|index| Arc::from(format!("cluster-{index:07}"))).collect(),
            clusters: (0..count).map(cluster).collect(),
        }
    }

    /// Records `sample` at `seconds` after the start of the test.
    fn record_at(store: &mut SeriesStore, sample: &SeriesSample, seconds: u64) {
        store.record_sample(sample, Duration::from_secs(START_SECS + seconds));
    }

    /// Asserts that the file in `directory` is undamaged and contains the same time series as `expected`.
    fn assert_saved(directory: &Path, expected: &SeriesStore) {
        let (_, loaded, warning) = SeriesFile::load(directory);
        assert_eq!(warning, None);
        assert!(loaded.buckets_since(0).eq(expected.buckets_since(0)));
    }

    #[test]
    fn series_survive_appends_rewrites_and_changing_clusters() {
        let directory = tempfile::tempdir().unwrap();
        let (mut file, mut store, warning) = SeriesFile::load(directory.path());
        assert_eq!((warning, file.save(&store).unwrap()), (None, 0));
        let mut rewrites = 0;
        for step in 0..150 {
            record_at(&mut store, &create_sample([13, 0, 20][step / 7 % 3]), 4 * step as u64);
            rewrites += usize::from(file.save(&store).unwrap() == file.valid_len);
            if step % 50 == 0 {
                assert_saved(directory.path(), &store);
                (file, store, _) = SeriesFile::load(directory.path());
            }
        }
        assert!((2..10).contains(&rewrites), "{rewrites}");
        assert_saved(directory.path(), &store);
    }

    #[test]
    fn damage_loses_only_the_records_after_it_and_is_repaired_by_the_next_save() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(SERIES_FILE);
        let sample = create_sample(2);
        let (mut file, mut store, _) = SeriesFile::load(directory.path());
        record_at(&mut store, &sample, 0);
        let first_len = file.save(&store).unwrap();
        let first = store.clone();
        record_at(&mut store, &sample, 10);
        file.save(&store).unwrap();
        let bytes = fs::read(&path).unwrap();
        let mut flipped = bytes.clone();
        flipped[first_len + 12] ^= 1;
        for damaged in
            [bytes[..first_len + 12].to_vec(), flipped, [&bytes[..first_len], &[0; 64][..]].concat()]
        {
            fs::write(&path, damaged).unwrap();
            let (mut file, mut store, warning) = SeriesFile::load(directory.path());
            assert!(warning.is_some() && store.buckets_since(0).eq(first.buckets_since(0)));
            record_at(&mut store, &sample, 20);
            file.save(&store).unwrap();
            assert_saved(directory.path(), &store);
        }
    }

    #[test]
    fn bucket_without_loads_is_read() {
        let sample = create_sample(1);
        let bytes =
            encode_bucket(&SeriesBucket { range: SeriesRange::Hour, number: 7, sample: sample.clone() });
        let bucket = decode_bucket(SeriesRange::Hour, &bytes[1..bytes.len() - 5], &sample.names).unwrap();
        assert_eq!((bucket.sample.clusters[0].probes, bucket.sample.clusters[0].load), (3, None));
    }

    #[test]
    fn file_in_an_unknown_format_is_preserved() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join(SERIES_FILE), "steerdns series 2\n").unwrap();
        let (mut file, mut store, warning) = SeriesFile::load(directory.path());
        assert!(warning.unwrap().contains("unsupported format"));
        record_at(&mut store, &create_sample(2), 0);
        file.save(&store).unwrap();
        assert_saved(directory.path(), &store);
        assert_eq!(fs::read(directory.path().join("series.bin.unusable")).unwrap(), b"steerdns series 2\n");
    }

    #[test]
    fn nothing_is_lost_if_the_file_is_deleted_or_a_save_fails() {
        let directory = tempfile::tempdir().unwrap();
        let (mut file, mut store, _) = SeriesFile::load(directory.path());
        record_at(&mut store, &create_sample(2), 0);
        file.save(&store).unwrap();
        fs::remove_file(directory.path().join(SERIES_FILE)).unwrap();
        fs::create_dir(directory.path().join("series.bin.new")).unwrap();
        record_at(&mut store, &create_sample(2), 10);
        assert!(file.save(&store).is_err());
        fs::remove_dir(directory.path().join("series.bin.new")).unwrap();
        file.save(&store).unwrap();
        assert_saved(directory.path(), &store);
    }

    /// Checks the figures in docs/limits.md.
    #[test]
    fn memory_file_size_and_writes_stay_within_their_bounds_with_500_clusters() {
        let mut store = SeriesStore::default();
        let sample = create_sample(500);
        for range in SeriesRange::ALL {
            for number in 0..range.point_count() as u64 + 5 {
                store.insert_bucket(SeriesBucket { range, number, sample: sample.clone() });
            }
        }
        let memory =
            |bucket: &SeriesBucket| size_of_val(bucket) + size_of_val(bucket.sample.clusters.as_slice());
        assert!(store.buckets_since(0).map(memory).sum::<usize>() < 12_000_000);
        assert!(2 * encode_records(&store, 0).len() < 22_000_000);
        // The changes of five minutes, saved at times that are not aligned with the steps.
        let mut appended = 0;
        for minute in 0..5 {
            let revision = store.revision();
            (5..=65).step_by(10).for_each(|second| record_at(&mut store, &sample, 60 * minute + second));
            appended += encode_records(&store, revision).len();
        }
        // A rewrite follows after as many appended bytes as it writes.
        assert!(2 * appended * 288 < 340_000_000, "{appended}");
    }
}
