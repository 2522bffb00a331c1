// Preloaded into a node to give its disk the latency of a network volume: each pread waits SLOW_READS_MICROS first.
//
// The file SLOW_READS_COUNTERS receives two 64-bit counters: the number of reads, and their total duration in
// microseconds. Reads by RocksDB's background threads are delayed but not counted, because no request waits for them.
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static uint64_t *counters;
static useconds_t latency_micros;

__attribute__((constructor)) static void read_settings(void) {
  latency_micros = atoi(getenv("SLOW_READS_MICROS"));
  int file = open(getenv("SLOW_READS_COUNTERS"), O_RDWR | O_CLOEXEC);
  counters = mmap(NULL, 2 * sizeof *counters, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
  if (counters == MAP_FAILED) abort();
}

static uint64_t now_micros(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec * 1000000ull + now.tv_nsec / 1000;
}

ssize_t pread(int file, void *buffer, size_t length, off_t offset) {
  char thread[16];
  prctl(PR_GET_NAME, thread);
  uint64_t started = now_micros();
  usleep(latency_micros);
  if (strncmp(thread, "rocksdb:", 8) != 0) {
    __atomic_fetch_add(&counters[0], 1, __ATOMIC_RELAXED);
    __atomic_fetch_add(&counters[1], now_micros() - started, __ATOMIC_RELAXED);
  }
  return syscall(SYS_pread64, file, buffer, length, offset);
}

ssize_t pread64(int file, void *buffer, size_t length, off64_t offset) { return pread(file, buffer, length, offset); }
