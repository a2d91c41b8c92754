// Preloaded into a node, this moves its wall clock ahead by the number of days in the file DAYS_FILE.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

static const volatile uint32_t *days = MAP_FAILED;

__attribute__((constructor)) static void map_days(void) {
    int file = open(DAYS_FILE, O_RDONLY | O_CLOEXEC);
    if (file < 0) return;
    days = mmap(NULL, sizeof *days, PROT_READ, MAP_SHARED, file, 0);
    close(file);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real) real = dlsym(RTLD_NEXT, "clock_gettime");
    int result = real(clock, time);
    if (result == 0 && clock == CLOCK_REALTIME && days != MAP_FAILED) time->tv_sec += (time_t)*days * 86400;
    return result;
}
