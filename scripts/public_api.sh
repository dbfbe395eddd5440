#!/usr/bin/env bash
# Compares the library's public items with those of a release, by rustdoc's JSON. It fails if an outside program could
# stop compiling: see "Compatibility promises" in docs/internals/development.md.
# usage: scripts/public_api.sh [COMMIT]    by default the last line of scripts/releases.txt
set -euo pipefail
. "$(dirname "$0")/../compat-tests/lib.sh"
[[ $# -le 1 && ${1:-} != -* ]] || { sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2; }
cd "$ROOT"
release=${1:-$(tail -n 1 scripts/releases.txt)}
commit=$(git rev-parse -q --verify "$release^{commit}") || die "no commit $release; a shallow clone needs: git fetch --unshallow"
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
out=$target/public-api
mkdir -p "$out"

# describe TREE FILE. The JSON is unstable, so both sides come from the same toolchain.
describe() {
  # Cargo skips rustdoc while the HTML is up to date.
  rm -rf "$target/doc/katomic" "$target/doc/katomic.json"
  RUSTDOC=$ROOT/scripts/public_api/rustdoc.sh cargo doc --locked --lib --no-deps --manifest-path "$1/Cargo.toml" \
    --target-dir "$target" --config profile.dev.debug=false
  mv "$target/doc/katomic.json" "$2"
}

released=$out/$commit-$(rustc --version | cut -d ' ' -f 2).json
if [ ! -e "$released" ]; then
  rm -rf "$out/tree"
  git archive --prefix=tree/ "$commit" | tar -xm -C "$out"
  describe "$out/tree" "$released"
fi
describe . "$out/current.json"
python3 -B scripts/public_api/compare.py "$released" "$out/current.json"
