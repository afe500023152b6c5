/* For LD_PRELOAD: the process's wall clock shows this time tomorrow. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <time.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    static int (*next)(clockid_t, struct timespec *);
    if (!next) {
        next = dlsym(RTLD_NEXT, "clock_gettime");
    }
    int status = next(clock, time);
    time->tv_sec += clock == CLOCK_REALTIME ? 24 * 60 * 60 : 0;
    return status;
}
