/* For LD_PRELOAD: resolves names only from the file that HOSTS_FILE names, as Java's -Djdk.net.hosts.file does.
 *
 * Each line is an address and a name. The file is read at every lookup, and no name reaches a resolver. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    char address[64], listed[256];
    FILE *hosts = name ? fopen(getenv("HOSTS_FILE"), "re") : nullptr;
    if (hosts) {
        while (name != address && fscanf(hosts, "%63s %255s", address, listed) == 2) {
            if (strcmp(listed, name) == 0) name = address;
        }
        fclose(hosts);
    }
    struct addrinfo numeric = hints ? *hints : (struct addrinfo){0};
    numeric.ai_flags = (numeric.ai_flags | AI_NUMERICHOST) & ~AI_ADDRCONFIG;
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    return real(name, service, &numeric, found);
}
