// Preloaded: while the file $CLOCKS/NAME exists, the wall clock of the process that reads conf/NAME.toml is a year ahead.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

static char flag[4096];

__attribute__((constructor)) static void find_flag(int count, char **arguments) {
    for (int index = 1; index < count; index++) {
        const char *name = strrchr(arguments[index], '/'), *end = strstr(arguments[index], ".toml");
        if (name && end > name) snprintf(flag, sizeof flag, "%s%.*s", getenv("CLOCKS"), (int)(end - name), name);
    }
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real) real = dlsym(RTLD_NEXT, "clock_gettime");
    int result = real(clock, time);
    if (result == 0 && clock == CLOCK_REALTIME && flag[0] && access(flag, F_OK) == 0) time->tv_sec += 365 * 86400;
    return result;
}
