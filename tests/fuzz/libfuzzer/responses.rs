//! The libFuzzer entry point of the `responses` target.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ottla_fuzz::targets::responses::run(input));
