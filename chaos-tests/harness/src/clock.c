// Adds the seconds in the file SHIFT_FILE to the wall clock of a process. The file is mapped, so that a change
// takes effect at once.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static const volatile int64_t *mapped;

__attribute__((constructor)) static void map_shift(void) {
    int file = open(SHIFT_FILE, O_RDONLY | O_CLOEXEC);
    if (file < 0) return;
    mapped = mmap(NULL, sizeof *mapped, PROT_READ, MAP_SHARED, file, 0);
    if (mapped == MAP_FAILED) abort();
    close(file);
}

static int64_t shift(void) { return mapped ? *mapped : 0; }

int clock_gettime(clockid_t clock, struct timespec *now) {
    int result = syscall(SYS_clock_gettime, clock, now);
    if (result == 0 && clock == CLOCK_REALTIME) now->tv_sec += shift();
    return result;
}

int gettimeofday(struct timeval *now, void *zone) {
    int result = syscall(SYS_gettimeofday, now, zone);
    if (result == 0) now->tv_sec += shift();
    return result;
}

// RocksDB gives deadlines by the shifted clock, and the kernel compares them with the real one.
int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *deadline) {
    __typeof__(pthread_cond_timedwait) *original = dlsym(RTLD_NEXT, "pthread_cond_timedwait");
    struct timespec real = *deadline, uptime;
    clock_gettime(CLOCK_MONOTONIC, &uptime);
    int is_monotonic = real.tv_sec < uptime.tv_sec + 365 * 24 * 3600;
    if (!is_monotonic) real.tv_sec -= shift();
    return original(condition, mutex, &real);
}
