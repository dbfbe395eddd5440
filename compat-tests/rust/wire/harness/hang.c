/* Loaded with LD_PRELOAD, it stands for a disk that hangs. A call for a file below DIR/data-N waits while the file
 * DIR/data-N.hang exists. Calls for other files, for sockets and for pipes are not delayed. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <sys/statvfs.h>
#include <sys/uio.h>
#include <unistd.h>

static void wait_for_path(const char *path) {
    const char *data = strstr(path, "/data-");
    char flag[PATH_MAX + 8];
    int saved = errno;
    if (data) {
        snprintf(flag, sizeof flag, "%.*s.hang", (int)(strchrnul(data + 1, '/') - path), path);
        while (access(flag, F_OK) == 0) {
            usleep(10000);
        }
    }
    errno = saved;
}

static void wait_for_fd(int fd) {
    char link[32], path[PATH_MAX];
    int saved = errno;
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t length = readlink(link, path, sizeof path - 1);
    errno = saved;
    if (length > 0) {
        path[length] = 0;
        wait_for_path(path);
    }
}

#define HANG(result, name, parameters, arguments, wait)                                                                \
    result name parameters {                                                                                           \
        wait;                                                                                                          \
        return ((result(*) parameters)dlsym(RTLD_NEXT, #name))arguments;                                               \
    }

HANG(int, fsync, (int fd), (fd), wait_for_fd(fd))
HANG(int, fdatasync, (int fd), (fd), wait_for_fd(fd))
HANG(int, ftruncate64, (int fd, off64_t length), (fd, length), wait_for_fd(fd))
HANG(int, sync_file_range, (int fd, off64_t at, off64_t n, unsigned flags), (fd, at, n, flags), wait_for_fd(fd))
HANG(ssize_t, pread64, (int fd, void *to, size_t n, off64_t at), (fd, to, n, at), wait_for_fd(fd))
HANG(ssize_t, pwrite64, (int fd, const void *from, size_t n, off64_t at), (fd, from, n, at), wait_for_fd(fd))
HANG(ssize_t, pwritev64, (int fd, const struct iovec *from, int n, off64_t at), (fd, from, n, at), wait_for_fd(fd))
HANG(int, statvfs, (const char *path, struct statvfs *to), (path, to), wait_for_path(path))
HANG(int, statvfs64, (const char *path, struct statvfs64 *to), (path, to), wait_for_path(path))
HANG(int, rename, (const char *from, const char *to), (from, to), wait_for_path(from))
HANG(int, unlink, (const char *path), (path), wait_for_path(path))

int open64(const char *path, int flags, ...) {
    va_list rest;
    va_start(rest, flags);
    mode_t mode = (flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE ? va_arg(rest, mode_t) : 0;
    va_end(rest);
    wait_for_path(path);
    return ((int (*)(const char *, int, ...))dlsym(RTLD_NEXT, "open64"))(path, flags, mode);
}
