"""What a test can ask for with the marker `needs`."""

import functools

from .processes import attempt

# By name: a line of bash that finds it, and how to get it. Any other name is a program and its Debian package.
SPECIAL = {
    "root": ("[ $UID = 0 ]", "run as root"),
    "cargo": ("type cargo cc", "Rust 1.100 or later, and a C compiler"),
    "cargo-deny": ("cargo deny --version", "cargo install --locked cargo-deny"),
    "go": ("type go", "Go 1.27 or later"),
    "node": ("type node npm", "Node.js 26 or later"),
    "java": ("type java javac keytool mvn", "JDK 25 and Maven 3.10, or later"),
    "ip": ("type ip", "apt-get install iproute2"),
    "nft": ("type nft", "apt-get install nftables"),
    "cgroup-v1": (
        "cd /sys/fs/cgroup && [ -d unified ] && [ -d systemd ] && [ ! -L cpu ] && [ -d cpuacct ]",
        "a machine with one mount for each controller of cgroup v1",
    ),
    **{name: (f"type {name}", "apt-get install util-linux") for name in ("taskset", "prlimit", "setpriv")},
    "micromamba": ("type micromamba", "micromamba, which installs programs from conda-forge"),
    "seaweedfs": ("type weed || type micromamba", "weed 4.09 on the PATH, or micromamba"),
    "terraform-provider-kafka": ("type terraform-provider-kafka", "a release of Mongey's provider on the PATH"),
    "topicctl": ("type topicctl", "a release of topicctl 2 on the PATH"),
    "ruby-kafka": ("ruby -r kafka -e ''", "gem install ruby-kafka -v 1.5.0"),
    "lua-resty-kafka": (
        "ls /usr/lib/nginx/modules/ngx_http_lua_module.so /usr/share/lua/5.1/*/kafka",
        "apt-get install libnginx-mod-http-lua lua-nginx-kafka",
    ),
    "postgresql": ("ls /usr/lib/postgresql/*/bin/initdb", "apt-get install postgresql"),
    "pg_partman": ("ls /usr/share/postgresql/*/extension/pg_partman.control", "apt-get install postgresql-15-partman"),
    "librdkafka": ("cc -E - <<<'#include <librdkafka/rdkafka.h>'", "apt-get install librdkafka-dev"),
    "rapidjson": ("c++ -E -x c++ - <<<'#include <rapidjson/document.h>'", "apt-get install g++ rapidjson-dev"),
    "docker": ("type dockerd docker docker-compose", "apt-get install docker.io docker-compose"),
    "arm64": (
        'type aarch64-linux-gnu-gcc qemu-aarch64 && ls "$(rustc --print sysroot)"/lib/rustlib/aarch64-*-gnu',
        "apt-get install gcc-aarch64-linux-gnu qemu-user; rustup target add aarch64-unknown-linux-gnu",
    ),
}


@functools.cache
def lacks(name: str) -> str:
    """Returns what is missing with how to get it, or an empty text."""
    finds, hint = SPECIAL.get(name, (f"type {name}", f"apt-get install {name}"))
    return f"{name} ({hint})" if attempt("bash", "-c", finds).returncode else ""
