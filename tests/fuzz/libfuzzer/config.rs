//! The libFuzzer entry point of the `config` target.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ottla_fuzz::targets::config::run(input));
