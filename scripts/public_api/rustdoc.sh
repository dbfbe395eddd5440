#!/usr/bin/env bash
# Runs rustdoc with its unstable JSON output. Cargo must not see the variable, or it would rebuild the dependencies.
# Without the private items, the JSON would lack the methods of a returned type that has no public path.
RUSTC_BOOTSTRAP=1 exec rustdoc -Z unstable-options --output-format json --document-hidden-items --document-private-items "$@"
