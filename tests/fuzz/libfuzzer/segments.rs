//! The libFuzzer entry point of the `segments` target.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ottla_fuzz::targets::segments::run(input));
