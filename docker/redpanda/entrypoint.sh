#!/bin/bash
# Passes the container's command to rpk. Compose files put several words in one item, as in `- --smp 1`, so every
# argument is split at white space. A command may also begin with the name of the program.
read -r -d '' -a words <<<"$*"
case ${words[0]:-} in
  rpk | /usr/bin/rpk) words=("${words[@]:1}") ;;
esac
exec /usr/bin/rpk "${words[@]}"
