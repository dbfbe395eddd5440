# Installs what the applications need into $CACHE. Sourced after ../lib.sh.
# shellcheck shell=bash

APPS=$COMPAT/apps
CACHE=$COMPAT_CACHE/apps
mkdir -p "$CACHE"

install_python() {
  ! cmp -s "$APPS/requirements.txt" "$CACHE/venv/installed.txt" || return 0
  echo "apps: installing the Python packages"
  need python3 "apt-get install python3 python3-venv"
  python3 -m venv --clear "$CACHE/venv" || die "python3 -m venv failed; install it with: apt-get install python3-venv"
  "$CACHE/venv/bin/pip" install -q --disable-pip-version-check -r "$APPS/requirements.txt" || die "pip install failed"
  cp "$APPS/requirements.txt" "$CACHE/venv/installed.txt"
}

# build_java FOLDER: copies its jars and compiles its sources into the cache, unless the same files were built before.
build_java() {
  local build=$CACHE/$1 sum sources
  need_java
  sum=$(cat "$APPS/$1"/* | cksum)
  [ "$sum" != "$(cat "$build/built" 2>/dev/null)" ] || return 0
  echo "apps: building $1"
  rm -rf "$build"
  MAVEN_OPTS="-Xmx300m -XX:TieredStopAtLevel=1 ${MAVEN_OPTS:-}" mvn -q -B -Dstyle.color=never -f "$APPS/$1/pom.xml" \
    org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies \
    -DincludeScope=runtime -DoutputDirectory="$build/libs" -DmarkersDirectory="$build/markers" ||
    die "the jars of $1 could not be resolved"
  mapfile -t sources < <(find "$APPS/$1" -name '*.java')
  if [ ${#sources[@]} -gt 0 ]; then
    javac -proc:none -parameters -cp "$build/libs/*" -d "$build/classes" "${sources[@]}" || die "$1 does not compile"
  fi
  echo "$sum" >"$build/built"
}
