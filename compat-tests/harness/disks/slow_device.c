// Serves an image as one file of FUSE, with the latency and the limits of a network disk. A loop device uses the file.
//
// usage: slow_device FUSE IMAGE NAMESPACE. All three are open file descriptors.
//
// Each line of the input is a command, and is answered with a line of counters. The process ends with its input.
//   limit SECONDS BYTES_PER_SECOND OPERATIONS_PER_SECOND    Requests that wait for earlier limits end at once.
//   hold SECONDS_FOR_READS SECONDS_FOR_WRITES               No request of the kind ends for this time.
//   count
#define _GNU_SOURCE
#include <errno.h>
#include <linux/fuse.h>
#include <math.h>
#include <poll.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

// The maximum size of a request in bytes. The kernel splits larger ones.
#define LARGEST_REQUEST (1 << 20)
// The maximum size of an operation in bytes. A larger request counts as several, as on Amazon's EBS.
#define LARGEST_OPERATION (256 << 10)
// The maximum number of waiting requests of one kind. The loop device sends far fewer, and more would end this process.
#define CAPACITY 65536
// An idle disk accumulates burst allowance for up to this many seconds.
#define BURST 0.02

struct request {
    double due;
    uint64_t id;
    uint64_t position;
    uint32_t size;
};

// The reads or the writes. They overlap, and end in their order.
struct queue {
    struct request waiting[CAPACITY];
    unsigned long first;
    unsigned long end;
    double held_until;
    unsigned long operations;
    unsigned long bytes;
};

static struct queue reads;
static struct queue writes;
static unsigned long flushes;
static double latency;
static double bytes_per_second = INFINITY;
static double operations_per_second = INFINITY;
// The time until which earlier requests use up the limits. Reads and writes share them.
static double busy_until;
static int fuse;
static int image;

static void require(int holds, const char *what) {
    if (holds) return;
    perror(what);
    exit(1);
}

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static void respond(uint64_t id, int error, void *body, size_t size) {
    struct fuse_out_header header = {.len = sizeof header + size, .error = -error, .unique = id};
    struct iovec parts[] = {{&header, sizeof header}, {body, size}};
    // The kernel has forgotten the request if the file is gone.
    require(writev(fuse, parts, 2) >= 0 || errno == ENOENT, "responding to FUSE");
}

static void enqueue(struct queue *queue, uint64_t id, uint64_t position, uint32_t size) {
    require(queue->end - queue->first < CAPACITY, "too many requests wait");
    unsigned operations = (size + LARGEST_OPERATION - 1) / LARGEST_OPERATION;
    double arrival = now();
    double cost = fmax(size / bytes_per_second, operations / operations_per_second);
    busy_until = fmax(busy_until, arrival - BURST) + cost;
    double due = fmax(busy_until, arrival) + latency;
    queue->waiting[queue->end++ % CAPACITY] = (struct request){due, id, position, size};
    queue->operations += operations;
    queue->bytes += size;
}

// Returns the time at which the first request of the queue ends.
static double next_due(const struct queue *queue) {
    if (queue->first == queue->end) return INFINITY;
    return fmax(queue->held_until, queue->waiting[queue->first % CAPACITY].due);
}

static void end_due_requests(void) {
    static char data[LARGEST_REQUEST];
    while (next_due(&writes) <= now()) {
        struct request *request = &writes.waiting[writes.first++ % CAPACITY];
        struct fuse_write_out written = {.size = request->size};
        respond(request->id, 0, &written, sizeof written);
    }
    while (next_due(&reads) <= now()) {
        struct request *request = &reads.waiting[reads.first++ % CAPACITY];
        ssize_t size = pread(image, data, request->size, request->position);
        require(size >= 0, "reading the image");
        respond(request->id, 0, data, size);
    }
}

static void respond_to_init(uint64_t id) {
    struct fuse_init_out terms = {
        .major = FUSE_KERNEL_VERSION,
        .minor = FUSE_KERNEL_MINOR_VERSION,
        .flags = FUSE_ASYNC_READ | FUSE_ASYNC_DIO | FUSE_BIG_WRITES | FUSE_MAX_PAGES,
        .max_background = 4096,
        .congestion_threshold = 4096,
        .max_write = LARGEST_REQUEST,
        .max_pages = LARGEST_REQUEST / getpagesize(),
    };
    respond(id, 0, &terms, sizeof terms);
}

static void respond_with_attributes(uint64_t id) {
    struct fuse_attr file = {.ino = 1, .size = lseek(image, 0, SEEK_END), .mode = S_IFREG | 0600, .nlink = 1};
    struct fuse_attr_out attributes = {.attr_valid = 1000000, .attr = file};
    respond(id, 0, &attributes, sizeof attributes);
}

static void take_request(void) {
    static uint64_t message[(LARGEST_REQUEST + FUSE_MIN_READ_BUFFER) / sizeof(uint64_t)];
    if (read(fuse, message, sizeof message) < 0) return;
    struct fuse_in_header *header = (void *)message;
    struct fuse_read_in *wanted = (void *)(header + 1);
    struct fuse_write_in *given = (void *)(header + 1);
    struct fuse_open_out opened = {.open_flags = FOPEN_DIRECT_IO};
    switch (header->opcode) {
    case FUSE_INIT:
        return respond_to_init(header->unique);
    case FUSE_GETATTR:
    case FUSE_SETATTR:
        return respond_with_attributes(header->unique);
    case FUSE_OPEN:
        return respond(header->unique, 0, &opened, sizeof opened);
    case FUSE_READ:
        return enqueue(&reads, header->unique, wanted->offset, wanted->size);
    case FUSE_WRITE:
        require(pwrite(image, given + 1, given->size, given->offset) == given->size, "writing the image");
        return enqueue(&writes, header->unique, given->offset, given->size);
    case FUSE_FSYNC:
        // A network disk has no volatile cache, so a flush takes no time.
        flushes++;
        return respond(header->unique, 0, NULL, 0);
    case FUSE_FORGET:
    case FUSE_BATCH_FORGET:
    case FUSE_INTERRUPT:
        return;
    default:
        return respond(header->unique, ENOSYS, NULL, 0);
    }
}

static void make_due(struct queue *queue) {
    for (unsigned long at = queue->first; at != queue->end; at++) queue->waiting[at % CAPACITY].due = 0;
}

// Returns 0 at the end of the input. The next command only comes after the answer, so no line stays in a buffer.
static int take_command(void) {
    char line[200];
    if (!fgets(line, sizeof line, stdin)) return 0;
    if (sscanf(line, "limit %lf %lf %lf", &latency, &bytes_per_second, &operations_per_second) == 3) {
        busy_until = 0;
        make_due(&reads);
        make_due(&writes);
    }
    if (sscanf(line, "hold %lf %lf", &reads.held_until, &writes.held_until) == 2) {
        reads.held_until += now();
        writes.held_until += now();
    }
    printf("%lu %lu %lu %lu %lu ", reads.operations, reads.bytes, writes.operations, writes.bytes, flushes);
    printf("%lu %lu\n", reads.end - reads.first, writes.end - writes.first);
    fflush(stdout);
    return 1;
}

int main(int count, char **arguments) {
    require(count == 4, "usage: slow_device FUSE IMAGE NAMESPACE");
    fuse = atoi(arguments[1]);
    image = atoi(arguments[2]);
    // The last process of a mount namespace unmounts its disks. This process would then wait for itself forever.
    require(setns(atoi(arguments[3]), CLONE_NEWNS) == 0, "leaving the mount namespace");
    // A wait for a processor or for the write-back of pages would add to the latency.
    setpriority(PRIO_PROCESS, 0, -20);
    prctl(PR_SET_TIMERSLACK, 1);
    prctl(PR_SET_IO_FLUSHER, 1, 0, 0, 0);
    struct pollfd sources[] = {{.fd = fuse, .events = POLLIN}, {.fd = STDIN_FILENO, .events = POLLIN}};
    for (;;) {
        end_due_requests();
        double rest = fmax(0, fmin(60, fmin(next_due(&reads), next_due(&writes)) - now()));
        struct timespec timeout = {.tv_sec = rest, .tv_nsec = fmod(rest, 1) * 1e9};
        if (ppoll(sources, 2, &timeout, NULL) <= 0) continue;
        if (sources[0].revents & POLLERR) return 0;
        if (sources[0].revents) take_request();
        if (sources[1].revents && !take_command()) return 0;
    }
}
