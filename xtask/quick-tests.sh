#!/bin/sh
# Runs rustc for cargo. A test program is built without optimization, unless QUORATE_OPTIMIZED_TESTS names the folder of its package.
# Most of them take far longer to optimize than to run, and a profile cannot tell them from the libraries that they test.
case " $QUORATE_OPTIMIZED_TESTS " in *" ${CARGO_MANIFEST_DIR##*/} "*) exec "$@" ;; esac
case " $* " in *" --test "*) exec "$@" -C opt-level=0 ;; esac
exec "$@"
