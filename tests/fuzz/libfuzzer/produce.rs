//! The libFuzzer entry point of the `produce` target.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ottla_fuzz::targets::produce::run(input));
