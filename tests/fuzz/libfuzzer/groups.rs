//! The libFuzzer entry point of the `groups` target.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ottla_fuzz::targets::groups::run(input));
