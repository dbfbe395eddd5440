# Collects the stages of scripts/test.sh, runs them, and prints their times.
# shellcheck shell=bash

stages=() report=() running=''
declare -A tier_of=() budget_of=() command_of=()

tier() { current_tier=$1; }

stage() {
  stages+=("$1")
  tier_of[$1]=$current_tier budget_of[$1]=$2 command_of[$1]=$(printf '%q ' "${@:3}")
}

list_stages() {
  local name
  for name in "${stages[@]}"; do printf '%-9s %-23s %s\n' "${tier_of[$name]}" "$name" "${command_of[$name]% }"; done
}

add_row() { report+=("$(printf '%-23s %6s s  %s' "$@")"); }

print_report() {
  [ -z "$running" ] || add_row "$running" $((SECONDS - began)) "FAILED; repeat it with: scripts/test.sh --only $running"
  add_row total "$SECONDS" ''
  printf '\n=== stages\n'
  printf '%s\n' "${report[@]}"
}

# run_stages FOLDER NAME...: ends the script at the first failure. Unless FOLDER is empty, it records each stage that
# passes, so that the next run leaves those out. A complete run removes the records of its stages.
run_stages() {
  local passed=$1 name number=0 took result
  shift
  trap print_report EXIT
  trap 'exit 130' INT TERM
  for name in "$@"; do
    number=$((number + 1))
    if [ -n "$passed" ] && [ -e "$passed/$name" ]; then
      add_row "$name" "$(<"$passed/$name")" 'passed before'
      continue
    fi
    printf '\n=== %s (%s of %s, %s s so far)\n' "$name" "$number" $# "$SECONDS"
    running=$name began=$SECONDS
    eval "${command_of[$name]}"
    running='' took=$((SECONDS - began)) result=passed
    if [ "${budget_of[$name]}" != - ] && [ "$took" -gt "${budget_of[$name]}" ]; then
      result="passed, but over its budget of ${budget_of[$name]} s"
      echo "warning: $name $result" >&2
    fi
    add_row "$name" "$took" "$result"
    [ -z "$passed" ] || { mkdir -p "$passed" && echo "$took" >"$passed/$name"; }
  done
  [ -z "$passed" ] || (cd "$passed" && rm -- "$@")
}
