//! The libFuzzer entry point of the `certificates` target.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ottla_fuzz::targets::certificates::run(input));
