/* Preloaded into a benchmark's cluster. Files in the directory PLIMSOLL_DELAYS, each with one number, switch it on:
 *
 *   reads      microseconds added to reading one InnoDB page
 *   flushes    microseconds added to fsync and fdatasync
 *   PORT       the port that connections to PORT go to instead
 *
 * Only the calling thread waits. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

enum { PAGE_BYTES = 16384 };

/* Looked up at the first call, which may come before a constructor has run. */
#define REAL(name)                                   \
    ({                                               \
        static __typeof__(name) *found;              \
        if (!found) found = dlsym(RTLD_NEXT, #name); \
        found;                                       \
    })

/* The number is the target of a symbolic link, which one system call reads. 0 without the file. */
static long setting(const char *name) {
    const char *directory = getenv("PLIMSOLL_DELAYS");
    if (!directory) return 0;
    char path[4096], number[16] = {0};
    int before = errno;
    snprintf(path, sizeof path, "%s/%s", directory, name);
    long value = readlink(path, number, sizeof number - 1) > 0 ? atol(number) : 0;
    errno = before;
    return value;
}

static void delay(const char *name) {
    long microseconds = setting(name);
    struct timespec left = {microseconds / 1000000, microseconds % 1000000 * 1000};
    while (microseconds && nanosleep(&left, &left) != 0 && errno == EINTR) {}
}

ssize_t pread64(int file, void *to, size_t bytes, off64_t offset) {
    if (bytes == PAGE_BYTES) delay("reads");
    return REAL(pread64)(file, to, bytes, offset);
}

ssize_t pread(int file, void *to, size_t bytes, off_t offset) {
    return pread64(file, to, bytes, offset);
}

int fsync(int file) {
    delay("flushes");
    return REAL(fsync)(file);
}

int fdatasync(int file) {
    delay("flushes");
    return REAL(fdatasync)(file);
}

int connect(int socket, const struct sockaddr *address, socklen_t length) {
    if (!address || length < sizeof(struct sockaddr_in) || address->sa_family != AF_INET) {
        return REAL(connect)(socket, address, length);
    }
    struct sockaddr_in to = *(const struct sockaddr_in *)address;
    char port[8];
    snprintf(port, sizeof port, "%d", ntohs(to.sin_port));
    long instead = setting(port);
    if (instead) to.sin_port = htons(instead);
    return REAL(connect)(socket, (const struct sockaddr *)&to, sizeof to);
}
