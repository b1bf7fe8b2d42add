/*
 * An LD_PRELOAD library that simulates a slow disk for the files under SLOW_DISK_ROOT.
 *
 * Syncs: the calling thread sleeps before each fsync or fdatasync. The delay in milliseconds is read from the
 * file SLOW_DISK_CONTROL before every sync, so it can be changed while the process runs. If that file is missing
 * or does not contain a number, there is no delay.
 *
 * Reads: if the file SLOW_DISK_READS exists when the process starts, it holds a `struct reads`, which the test
 * can read and change at any time. Reads of data.db then go through a model of the kernel's page cache, which
 * starts empty. A miss is counted and delayed. Like the kernel, the model reads ahead if a thread reads forward,
 * and caches what is written. Write-ahead logs are small and recently written, so they count as cached.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

typedef int (*sync_function)(int);

/* Whether the descriptor's path is SLOW_DISK_ROOT, a slash, and then `name`. NULL matches any name. */
static int is_file(int fd, const char *name) {
  const char *root = getenv("SLOW_DISK_ROOT");
  char link[64], path[PATH_MAX];
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  ssize_t length = root ? readlink(link, path, sizeof path - 1) : -1;
  if (length < 0) return 0;
  path[length] = 0;
  if (strncmp(path, root, strlen(root)) != 0 || path[strlen(root)] != '/') return 0;
  return !name || strcmp(path + strlen(root) + 1, name) == 0;
}

static void sleep_us(long us) {
  struct timespec remaining = {us / 1000000, (us % 1000000) * 1000};
  while (us > 0 && nanosleep(&remaining, &remaining) != 0 && errno == EINTR) continue;
}

static long delay_ms(void) {
  const char *control = getenv("SLOW_DISK_CONTROL");
  char text[16] = "";
  int fd = control ? open(control, O_RDONLY | O_CLOEXEC) : -1;
  if (fd < 0) return 0;
  ssize_t length = read(fd, text, sizeof text - 1);
  close(fd);
  return length > 0 ? atol(text) : 0;
}

static int delayed_sync(const char *name, int fd) {
  if (is_file(fd, NULL)) sleep_us(1000 * delay_ms());
  return ((sync_function)dlsym(RTLD_NEXT, name))(fd);
}

int fsync(int fd) { return delayed_sync("fsync", fd); }
int fdatasync(int fd) { return delayed_sync("fdatasync", fd); }

struct reads {
  uint32_t delay_us, cache_pages, misses;
};

enum {
  PAGE_BYTES = 4096,
  MAX_PAGES = 1 << 22,
  /* Linux's default of 128 KiB. */
  READAHEAD_PAGES = 32,
  /* A table's pages are interleaved with those of its indexes, so a scan skips a few. */
  MAX_GAP_PAGES = 8,
};
enum { ABSENT, CACHED, REFERENCED };

static volatile struct reads *reads;
static ssize_t (*real_pread)(int, void *, size_t, off64_t);
static ssize_t (*real_pwrite)(int, const void *, size_t, off64_t);
static pthread_mutex_t cache_lock = PTHREAD_MUTEX_INITIALIZER;
/* The state of each page, and the cached pages in the order in which the clock algorithm visits them. */
static uint8_t states[MAX_PAGES];
static uint32_t slots[MAX_PAGES], slots_used, hand;
/* Where this thread's last read from the disk ended. */
static __thread int64_t next_page = -MAX_PAGES;

__attribute__((constructor)) static void map_reads(void) {
  real_pread = dlsym(RTLD_NEXT, "pread64");
  real_pwrite = dlsym(RTLD_NEXT, "pwrite64");
  const char *name = getenv("SLOW_DISK_READS");
  int fd = name ? open(name, O_RDWR | O_CLOEXEC) : -1;
  if (fd < 0) return;
  reads = mmap(NULL, sizeof *reads, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
  if (reads == MAP_FAILED) abort();
  close(fd);
}

static void add_to_cache(uint32_t page) {
  if (page >= MAX_PAGES || states[page] != ABSENT) return;
  states[page] = CACHED;
  if (slots_used < reads->cache_pages) {
    slots[slots_used++] = page;
    return;
  }
  for (; states[slots[hand]] == REFERENCED; hand = (hand + 1) % slots_used) states[slots[hand]] = CACHED;
  states[slots[hand]] = ABSENT;
  slots[hand] = page;
  hand = (hand + 1) % slots_used;
}

/* Returns whether the page had to be read from the disk. */
static int read_page(int64_t page) {
  pthread_mutex_lock(&cache_lock);
  int is_miss = states[page] == ABSENT;
  if (is_miss) {
    int count = page >= next_page && page <= next_page + MAX_GAP_PAGES ? READAHEAD_PAGES : 1;
    for (int i = 0; i < count; i++) add_to_cache(page + i);
    next_page = page + count;
    reads->misses++;
  } else {
    states[page] = REFERENCED;
  }
  pthread_mutex_unlock(&cache_lock);
  return is_miss;
}

static int is_modeled(int fd, off64_t offset) {
  return reads && offset / PAGE_BYTES < MAX_PAGES && is_file(fd, "data.db");
}

/* SQLite reads and writes at most one page per call. */
ssize_t pread64(int fd, void *buffer, size_t count, off64_t offset) {
  if (is_modeled(fd, offset) && read_page(offset / PAGE_BYTES)) sleep_us(reads->delay_us);
  return real_pread(fd, buffer, count, offset);
}

ssize_t pwrite64(int fd, const void *buffer, size_t count, off64_t offset) {
  if (is_modeled(fd, offset)) {
    pthread_mutex_lock(&cache_lock);
    add_to_cache(offset / PAGE_BYTES);
    pthread_mutex_unlock(&cache_lock);
  }
  return real_pwrite(fd, buffer, count, offset);
}
