//! The libFuzzer entry point of the `frames` target.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ottla_fuzz::targets::frames::run(input));
