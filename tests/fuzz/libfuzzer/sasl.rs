//! The libFuzzer entry point of the `sasl` target.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ottla_fuzz::targets::sasl::run(input));
