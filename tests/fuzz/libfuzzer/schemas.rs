//! The libFuzzer entry point of the `schemas` target.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ottla_fuzz::targets::schemas::run(input));
