/* Preloaded into a cluster: makes one of its processes stuck for as long as a file is there.
 *
 *   $STUCK/disk-PID   no write or flush of a file returns, also in its child processes
 *   $STUCK/binlog-PID no flush of a binlog returns
 *   $STUCK/acks-PID   semi-sync ACKs count as sent, and are not
 */
#define _GNU_SOURCE
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

static int is_stuck(const char *what, pid_t pid) {
    char path[4096];
    int before = errno;
    snprintf(path, sizeof path, "%s/%s-%d", getenv("STUCK"), what, pid);
    int there = access(path, F_OK) == 0;
    errno = before;
    return there;
}

static void wait_for_disk(void) {
    while (is_stuck("disk", getpid()) || is_stuck("disk", getppid())) usleep(50000);
}

static int is_binlog(int fd) {
    char link[64], path[4096] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return readlink(link, path, sizeof path - 1) > 0 && strstr(path, "/binlog.");
}

static void wait_for_flush(int fd) {
    wait_for_disk();
    while (is_stuck("binlog", getpid()) && is_binlog(fd)) usleep(50000);
}

int fsync(int fd) {
    wait_for_flush(fd);
    return syscall(SYS_fsync, fd);
}

int fdatasync(int fd) {
    wait_for_flush(fd);
    return syscall(SYS_fdatasync, fd);
}

ssize_t pwrite64(int fd, const void *bytes, size_t length, off64_t at) {
    wait_for_disk();
    return syscall(SYS_pwrite64, fd, bytes, length, at);
}

ssize_t writev(int fd, const struct iovec *parts, int count) {
    size_t length = count == 1 ? parts->iov_len : 0;
    const unsigned char *packet = length > 13 ? parts->iov_base : NULL;
    int is_ack = packet && packet[0] == length - 4 && packet[4] == 0xef;
    return is_ack && is_stuck("acks", getpid()) ? (ssize_t)length : syscall(SYS_writev, fd, parts, count);
}
