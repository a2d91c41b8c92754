/* Preloaded into a node: delays fsync and fdatasync by the number of milliseconds in the file $SLOW_FSYNC/<pid>, or else
 * in $SLOW_FSYNC/all. The files are read on every call, so a test can change the delay while the node runs.
 * While the file $SLOW_FSYNC/<pid>.hangs exists, these calls do not return.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

static long delay_ms(void) {
    const char *folder = getenv("SLOW_FSYNC");
    if (folder == NULL) return 0;
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/%d", folder, (int)getpid());
    FILE *file = fopen(path, "re");
    if (file == NULL) {
        snprintf(path, sizeof path, "%s/all", folder);
        file = fopen(path, "re");
    }
    if (file == NULL) return 0;
    long ms = 0;
    if (fscanf(file, "%ld", &ms) != 1) abort();
    fclose(file);
    return ms;
}

static void wait_while_hanging(void) {
    const char *folder = getenv("SLOW_FSYNC");
    if (folder == NULL) return;
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/%d.hangs", folder, (int)getpid());
    while (access(path, F_OK) == 0) usleep(50000);
}

/* The real call counts towards the delay, so that a busy machine does not add its own latency to it. */
static int slowly(const char *name, int fd) {
    wait_while_hanging();
    struct timespec end;
    clock_gettime(CLOCK_MONOTONIC, &end);
    long ns = end.tv_nsec + delay_ms() * 1000000;
    end.tv_sec += ns / 1000000000;
    end.tv_nsec = ns % 1000000000;
    int (*real)(int) = (int (*)(int))dlsym(RTLD_NEXT, name);
    int result = real(fd), error = errno;
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &end, NULL) == EINTR) {}
    errno = error;
    return result;
}

int fsync(int fd) { return slowly("fsync", fd); }
int fdatasync(int fd) { return slowly("fdatasync", fd); }
