/* Loaded with LD_PRELOAD, it makes each fdatasync last at least SLOW_SYNC_MICROS. The real sync still happens. */
#define _GNU_SOURCE
#include <errno.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int fdatasync(int fd) {
    const char *micros = getenv("SLOW_SYNC_MICROS");
    struct timespec until;
    clock_gettime(CLOCK_MONOTONIC, &until);
    long nanos = until.tv_nsec + 1000 * (micros ? atol(micros) : 0);
    until.tv_sec += nanos / 1000000000;
    until.tv_nsec = nanos % 1000000000;
    int result = (int)syscall(SYS_fdatasync, fd);
    /* clock_nanosleep returns its error and leaves errno alone. */
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &until, nullptr) == EINTR) {
    }
    return result;
}
