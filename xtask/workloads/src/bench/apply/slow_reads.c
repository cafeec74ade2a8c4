/* Preloaded into the servers of `bench apply`. While the file named by PLIMSOLL_SLOW_READS exists, reading one
 * InnoDB page takes 0.5 ms longer, as on a network volume. Only the reading thread waits. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

enum { PAGE_BYTES = 16384, DELAY_NANOSECONDS = 500000 };

static ssize_t (*real_pread)(int, void *, size_t, off64_t);
static const char *switch_file;

__attribute__((constructor)) static void initialize(void) {
    real_pread = dlsym(RTLD_NEXT, "pread64");
    switch_file = getenv("PLIMSOLL_SLOW_READS");
}

static ssize_t delayed_read(int file, void *to, size_t bytes, off64_t offset) {
    if (!real_pread) initialize();
    if (bytes == PAGE_BYTES && switch_file && access(switch_file, F_OK) == 0) {
        struct timespec left = {0, DELAY_NANOSECONDS};
        while (nanosleep(&left, &left) != 0 && errno == EINTR) {}
    }
    return real_pread(file, to, bytes, offset);
}

ssize_t pread(int file, void *to, size_t bytes, off_t offset) {
    return delayed_read(file, to, bytes, offset);
}

ssize_t pread64(int file, void *to, size_t bytes, off64_t offset) {
    return delayed_read(file, to, bytes, offset);
}
