/* Preloaded into a node to slow down syncs and name lookups, and to send its peer connections through proxies.
 * Each setting is a number in a file under $SLOW_DIR, read on every call. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

static unsigned setting(const char *name) {
    char path[4096];
    unsigned value = 0;
    snprintf(path, sizeof path, "%s/%s", getenv("SLOW_DIR"), name);
    FILE *file = fopen(path, "re");
    if (file) {
        if (fscanf(file, "%u", &value) != 1) value = 0;
        fclose(file);
    }
    return value;
}

static void delay(const char *name) {
    unsigned ms = setting(name);
    if (ms) usleep(ms * 1000);
}

int fsync(int fd) {
    delay("sync-ms");
    return REAL(fsync)(fd);
}

int fdatasync(int fd) {
    delay("sync-ms");
    return REAL(fdatasync)(fd);
}

int getaddrinfo(const char *host, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    delay("lookup-ms");
    return REAL(getaddrinfo)(host, service, hints, found);
}

int connect(int fd, const struct sockaddr *address, socklen_t length) {
    if (address->sa_family != AF_INET) return REAL(connect)(fd, address, length);
    struct sockaddr_in target = *(const struct sockaddr_in *)address;
    char name[32];
    snprintf(name, sizeof name, "proxy-%u", ntohs(target.sin_port));
    unsigned proxy = setting(name);
    if (proxy) target.sin_port = htons(proxy);
    return REAL(connect)(fd, (const struct sockaddr *)&target, sizeof target);
}
