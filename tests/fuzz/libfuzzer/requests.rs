//! The libFuzzer entry point of the `requests` target.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ottla_fuzz::targets::requests::run(input));
