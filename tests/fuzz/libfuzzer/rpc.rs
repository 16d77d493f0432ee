//! The libFuzzer entry point of the `rpc` target.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ottla_fuzz::targets::rpc::run(input));
