#!/usr/bin/env bash
# A RUSTC_WRAPPER for unit tests: compiles test programs without optimization and with debug assertions.
# Cargo has no such setting within a profile, and another profile would compile every library a second time.
# Not sh: dash drops variables such as CARGO_BIN_EXE_ottla-sim from the environment.
case " $* " in
    *" --test "*) exec ${OUTER_RUSTC_WRAPPER:-} "$@" -C opt-level=0 -C debug-assertions=on ;;
    *) exec ${OUTER_RUSTC_WRAPPER:-} "$@" ;;
esac
