//! The libFuzzer entry point of the `tokens` target.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ottla_fuzz::targets::tokens::run(input));
