//! The libFuzzer entry point of the `batches` target.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ottla_fuzz::targets::batches::run(input));
