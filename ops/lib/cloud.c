// Preloaded into servers by cloud.py. Each sync takes SYNC_US longer, and each TCP connection that the server opens to
// another one gets a round trip of ROUND_TRIP_US. Connections that it accepts from clients are not delayed.
#define _GNU_SOURCE
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/queue.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

// The port is at the same offset in both families.
union address {
    struct sockaddr any;
    struct sockaddr_in v4;
    struct sockaddr_in6 v6;
};

struct chunk {
    STAILQ_ENTRY(chunk) next;
    int64_t due_us;
    ssize_t length;
    char bytes[];
};

struct direction {
    int source, sink;
};

static atomic_bool is_own_port[UINT16_MAX + 1];

static void require(bool condition) {
    if (condition) return;
    perror("cloud profile");
    abort();
}

static int64_t now_us(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * INT64_C(1000000) + now.tv_nsec / 1000;
}

static int sync_slowly(long call, int file) {
    struct timespec left = {0, SYNC_US * 1000};
    while (nanosleep(&left, &left) != 0 && errno == EINTR) {}
    return syscall(call, file);
}

int fsync(int file) { return sync_slowly(SYS_fsync, file); }

int fdatasync(int file) { return sync_slowly(SYS_fdatasync, file); }

// Keeps reading while earlier chunks wait, so the delay does not limit the bandwidth.
static void *forward(void *argument) {
    struct direction *direction = argument;
    STAILQ_HEAD(, chunk) in_flight = STAILQ_HEAD_INITIALIZER(in_flight);
    struct pollfd source = {direction->source, POLLIN, 0};
    char buffer[1 << 16];
    prctl(PR_SET_TIMERSLACK, 1L);
    while (source.fd >= 0 || !STAILQ_EMPTY(&in_flight)) {
        struct chunk *first = STAILQ_FIRST(&in_flight);
        struct timespec wait = {0, first ? (first->due_us - now_us()) * 1000 : 0};
        if (first && wait.tv_nsec <= 0) {
            for (ssize_t done = 0, sent = 0; sent >= 0 && done < first->length; done += sent) {
                sent = send(direction->sink, first->bytes + done, first->length - done, MSG_NOSIGNAL);
                if (sent < 0) source.fd = -1;
            }
            STAILQ_REMOVE_HEAD(&in_flight, next);
            free(first);
        } else if (ppoll(&source, 1, first ? &wait : NULL, NULL) > 0) {
            ssize_t length = read(source.fd, buffer, sizeof buffer);
            if (length <= 0) {
                source.fd = -1;
                continue;
            }
            struct chunk *chunk = malloc(sizeof *chunk + length);
            require(chunk != NULL);
            *chunk = (struct chunk){.due_us = now_us() + ROUND_TRIP_US / 2, .length = length};
            memcpy(chunk->bytes, buffer, length);
            STAILQ_INSERT_TAIL(&in_flight, chunk, next);
        }
    }
    shutdown(direction->sink, SHUT_WR);
    close(direction->source);
    close(direction->sink);
    free(direction);
    return NULL;
}

static void start_forwarding(int source, int sink) {
    struct direction *direction = malloc(sizeof *direction);
    require(direction != NULL && source >= 0 && sink >= 0);
    *direction = (struct direction){source, sink};
    setsockopt(sink, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    // The server's signals must reach its own threads.
    sigset_t all, previous;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &previous);
    pthread_t thread;
    require(pthread_create(&thread, NULL, forward, direction) == 0);
    pthread_detach(thread);
    pthread_sigmask(SIG_SETMASK, &previous, NULL);
}

static bool is_tcp(int file) {
    int protocol = 0;
    getsockopt(file, SOL_SOCKET, SO_PROTOCOL, &protocol, &(socklen_t){sizeof protocol});
    return protocol == IPPROTO_TCP;
}

// A Kafka broker also connects to itself, which must not be delayed.
int listen(int file, int backlog) {
    union address own;
    if (is_tcp(file) && getsockname(file, &own.any, &(socklen_t){sizeof own}) == 0) is_own_port[own.v4.sin_port] = true;
    return syscall(SYS_listen, file, backlog);
}

int connect(int file, const struct sockaddr *target, socklen_t length) {
    union address relay = {0};
    socklen_t relay_length = length < sizeof relay ? length : sizeof relay;
    memcpy(&relay, target, relay_length);
    if (!is_tcp(file) || is_own_port[relay.v4.sin_port]) return syscall(SYS_connect, file, target, length);

    int far = socket(target->sa_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (syscall(SYS_connect, far, target, length) != 0) {
        close(far);
        return -1;
    }
    int listener = socket(target->sa_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    relay.v4.sin_port = 0;
    require(bind(listener, &relay.any, relay_length) == 0 && syscall(SYS_listen, listener, 1) == 0);
    require(getsockname(listener, &relay.any, &relay_length) == 0);
    require(syscall(SYS_connect, file, &relay, relay_length) == 0 || errno == EINPROGRESS);
    int near = TEMP_FAILURE_RETRY(accept4(listener, NULL, NULL, SOCK_CLOEXEC));
    close(listener);
    start_forwarding(dup(near), dup(far));
    start_forwarding(far, near);
    return 0;
}
