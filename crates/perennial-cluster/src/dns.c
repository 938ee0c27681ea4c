// Preloaded, it delays each name lookup by the milliseconds in the file $PERENNIAL_DNS_DELAY. A negative number stands for a name server
// that does not answer. A lookup that waits follows a change of the number.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <netdb.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

// The defaults of resolv.conf(5): two attempts of 5 s.
#define TIMEOUT_MS 10000
#define POLL_US 10000

static int (*real)(const char *, const char *, const struct addrinfo *, struct addrinfo **);
static volatile int64_t *delay_ms;

__attribute__((constructor)) static void begin(void) {
  real = dlsym(RTLD_NEXT, "getaddrinfo");
  const char *path = getenv("PERENNIAL_DNS_DELAY");
  int file = path ? open(path, O_RDONLY) : -1;
  if (file < 0) return;
  void *mapped = mmap(NULL, sizeof *delay_ms, PROT_READ, MAP_SHARED, file, 0);
  if (mapped != MAP_FAILED) delay_ms = mapped;
  close(file);
}

static int64_t now_ms(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

int getaddrinfo(const char *host, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
  for (int64_t start = now_ms(); host && delay_ms; usleep(POLL_US)) {
    int64_t delay = *delay_ms, waited = now_ms() - start;
    if (delay >= 0 && waited >= delay) break;
    if (delay < 0 && waited >= TIMEOUT_MS) return EAI_AGAIN;
  }
  // The processes listen only on IPv4, and this machine's own name service must not influence a test.
  if (host && strcmp(host, "localhost") == 0) host = "127.0.0.1";
  return real(host, service, hints, found);
}
