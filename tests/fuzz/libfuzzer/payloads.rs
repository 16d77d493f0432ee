//! The libFuzzer entry point of the `payloads` target.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ottla_fuzz::targets::payloads::run(input));
