// Preloaded into a node. Every second, it saves in MEMORY_DIRECTORY/malloc.json how many bytes malloc has handed
// out, and how many of them to SQLite. SQLite's own counter is compiled out of better-sqlite3, so an allocation is
// attributed by the address of its caller. It needs glibc 2.33.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <link.h>
#include <malloc.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

void *__libc_realloc(void *, size_t);
void __libc_free(void *);

static char *sqlite_start, *sqlite_end;
static atomic_long sqlite_bytes;

void *dlopen(const char *file, int flags) {
  void *(*next)(const char *, int) = dlsym(RTLD_NEXT, "dlopen");
  void *handle = next(file, flags);
  struct link_map *map;
  if (handle && file && strstr(file, "better-sqlite3") && dlinfo(handle, RTLD_DI_LINKMAP, &map) == 0) {
    // A library's code lies between its base address and its dynamic section.
    sqlite_start = (char *)map->l_addr;
    sqlite_end = (char *)map->l_ld;
  }
  return handle;
}

// The caller of free is not always in the library that has allocated the block, so SQLite's blocks end with a tag.
static uintptr_t *tag_of(void *block) { return (uintptr_t *)((char *)block + malloc_usable_size(block)) - 1; }

static void forget(void *block) {
  if (!block || *tag_of(block) != ~(uintptr_t)block) return;
  *tag_of(block) = 0;
  sqlite_bytes -= malloc_usable_size(block);
}

static void *allocate(void *old, size_t size, char *caller) {
  forget(old);
  if (caller < sqlite_start || caller >= sqlite_end) return __libc_realloc(old, size);
  void *block = __libc_realloc(old, size + sizeof(uintptr_t));
  if (!block) return NULL;
  *tag_of(block) = ~(uintptr_t)block;
  sqlite_bytes += malloc_usable_size(block);
  return block;
}

void *malloc(size_t size) { return allocate(NULL, size, __builtin_return_address(0)); }

void *realloc(void *old, size_t size) { return allocate(old, size, __builtin_return_address(0)); }

void free(void *block) {
  forget(block);
  __libc_free(block);
}

static void *report(void *directory) {
  char file[4096], temporary[4096];
  snprintf(file, sizeof file, "%s/malloc.json", (char *)directory);
  snprintf(temporary, sizeof temporary, "%s/malloc.new", (char *)directory);
  for (;; sleep(1)) {
    struct mallinfo2 info = mallinfo2();
    FILE *out = fopen(temporary, "w");
    if (!out) continue;
    fprintf(out, "{\"inArenas\":%zu,\"mapped\":%zu,\"sqlite\":%ld}\n", info.uordblks, info.hblkhd, (long)sqlite_bytes);
    fclose(out);
    rename(temporary, file);
  }
  return NULL;
}

__attribute__((constructor)) static void start(void) {
  pthread_t thread;
  char *directory = getenv("MEMORY_DIRECTORY");
  if (directory) pthread_create(&thread, NULL, report, strdup(directory));
}
