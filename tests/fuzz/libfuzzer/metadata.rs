//! The libFuzzer entry point of the `metadata` target.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ottla_fuzz::targets::metadata::run(input));
