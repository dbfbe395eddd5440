#!/usr/bin/env bash
# Lints what scripts/check.sh does not: ruff and mypy for Python, shellcheck for shell scripts, go vet for Go,
# rustfmt and clippy for the crates in scripts/bench/floor and docs/examples/rust, and javac for the Java example. Never
# writes to the tree.
# usage: scripts/lint.sh [--floor | --no-floor]    only, or without, Clippy and javac, which need builds of their own
#
# It checks every file that git does not ignore, except those in scripts/lint/exempt.txt. mypy leaves out tests
# (test_*.py, conftest.py, and the access suite). The last line is `lint: PASS ...` or `lint: FAIL ...`.
set -euo pipefail
. "$(dirname "$0")/../compat-tests/lib.sh"
case $* in '' | --floor | --no-floor) ;; *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2 ;; esac
cd "$ROOT"
CONFIG=$ROOT/scripts/lint

need cargo "your Rust toolchain (rustup), 1.100 or later"
floor=scripts/bench/floor/Cargo.toml
lint_floor() { cargo clippy --quiet --locked --manifest-path "$floor" --target-dir "$COMPAT_CACHE/lint-floor" -- -D warnings; }
example=docs/examples/rust/Cargo.toml
lint_examples() {
  need_java
  # The stages build their Rust clients in this folder.
  cargo clippy --quiet --locked --release --manifest-path "$example" --target-dir "$COMPAT_CACHE/rust-outbox" -- -D warnings &&
    jars=$(python3 -B -c 'from harness import ROOT, tools; print(tools.class_path(ROOT / "docs/examples/java"))' | tail -n 1) &&
    javac -Xlint:all -Werror -cp "$jars" -d "$COMPAT_CACHE/lint-java" docs/examples/java/src/main/java/*.java
}
if [ "$*" = --floor ]; then
  lint_floor || { echo "lint: FAIL [clippy of the floor]"; exit 1; }
  lint_examples || { echo "lint: FAIL [clippy or javac of the examples]"; exit 1; }
  echo "lint: PASS the floor and the examples"
  exit
fi
need git "apt-get install git"
need shellcheck "apt-get install shellcheck"
VENV=$(venv_of "$CONFIG")
VENV=${VENV%/bin/python}

python=() shell=()
# By folder: mypy takes the files of one folder together, and go vet takes a package.
declare -A typed=() go_packages=()
files=$(git -c core.quotePath=false ls-files --cached --others --exclude-standard | grep -vxFf "$CONFIG/exempt.txt")
while read -r file; do
  # Deleted, but not committed yet.
  [ -f "$file" ] || continue
  case /$file in
    */test_*.py | */conftest.py | /compat-tests/security/access/*.py) python+=("$file") ;;
    *.py) python+=("$file"); typed[$(dirname "$file")]+=$file$'\n' ;;
    *.sh) shell+=("$file") ;;
    *.go) go_packages[$(dirname "$file")]=yes ;;
    *) [[ ${file##*/} == *.* ]] || ! grep -qE '^#!.*\b(ba)?sh$' <(head -n 1 "$file") || shell+=("$file") ;;
  esac
done <<<"$files"

vet() {
  local folder status=0
  for folder in "${!go_packages[@]}"; do
    (cd "$folder" && go vet -mod=readonly .) || { echo "go vet failed in $folder" >&2; status=1; }
  done
  return "$status"
}
[ ${#go_packages[@]} = 0 ] || need go "your Go toolchain, 1.27 or later"
# It compiles the Go clients, while the other linters use one core.
vet &
vetting=$!

failed=()
"$VENV/bin/ruff" check --quiet --no-cache --config "$CONFIG/ruff.toml" "${python[@]}" || failed+=(ruff)
# The source path lets it follow `. "$(dirname "$0")/lib.sh"`.
shellcheck --external-sources --source-path=SCRIPTDIR "${shell[@]}" || failed+=(shellcheck)
for folder in "${!typed[@]}"; do
  mapfile -t sources < <(printf '%s' "${typed[$folder]}")
  "$VENV/bin/mypy" --config-file "$CONFIG/mypy.ini" --cache-dir "$VENV/mypy-cache" --no-error-summary "${sources[@]}" ||
    failed+=("mypy in $folder")
done
wait "$vetting" || failed+=("go vet")
cargo fmt --check --manifest-path "$floor" || failed+=("rustfmt of the floor")
[ "$*" = --no-floor ] || lint_floor || failed+=("clippy of the floor")
cargo fmt --check --manifest-path "$example" || failed+=("rustfmt of the example")
[ -z "$(gofmt -l docs/examples/go)" ] || failed+=("gofmt of the example")
[ "$*" = --no-floor ] || lint_examples || failed+=("clippy or javac of the examples")

if [ ${#failed[@]} -gt 0 ]; then
  echo "lint: FAIL$(printf ' [%s]' "${failed[@]}")"
  exit 1
fi
echo "lint: PASS ${#python[@]} Python files, ${#shell[@]} shell scripts, ${#go_packages[@]} Go packages"
