#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| steerdns_fuzz::fuzz_config_files(data));
