// Delays packets, because many kernels for virtual machines lack netem.
//
// usage: delay MILLISECONDS JITTER DEVICE...
//
// Creates TUN devices, and returns each packet to its device after the delay. As with netem, jitter reorders packets.
// This is a process of its own, so that a busy test adds no delay. The process ends with its standard input.
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/if.h>
#include <linux/if_tun.h>
#include <malloc.h>
#include <math.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/queue.h>
#include <sys/resource.h>
#include <time.h>
#include <unistd.h>

// The most bytes of a packet with segmentation offload, and of the header that describes the offload.
#define LARGEST_PACKET (65536 + 64)

struct packet {
    TAILQ_ENTRY(packet) neighbours;
    double due;
    int device;
    size_t size;
    char data[];
};

// The packets in the order of their times.
static TAILQ_HEAD(packets, packet) waiting = TAILQ_HEAD_INITIALIZER(waiting);

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

// Returns a new device. It passes large packets whole and without checksums, which costs far less CPU time.
static int create(const char *name) {
    struct ifreq request = {.ifr_flags = IFF_TUN | IFF_NO_PI | IFF_VNET_HDR};
    strncpy(request.ifr_name, name, IFNAMSIZ - 1);
    int device = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
    if (ioctl(device, TUNSETIFF, &request) || ioctl(device, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4 | TUN_F_TSO6)) {
        perror(name);
        exit(1);
    }
    return device;
}

static void take(int device, double due) {
    struct packet *packet = malloc(sizeof *packet + LARGEST_PACKET);
    ssize_t size = read(device, packet->data, LARGEST_PACKET);
    if (size <= 0) return free(packet);
    packet = realloc(packet, sizeof *packet + size);
    packet->due = due;
    packet->device = device;
    packet->size = size;
    struct packet *earlier = TAILQ_LAST(&waiting, packets);
    while (earlier && earlier->due > due) earlier = TAILQ_PREV(earlier, packets, neighbours);
    if (earlier) {
        TAILQ_INSERT_AFTER(&waiting, earlier, packet, neighbours);
    } else {
        TAILQ_INSERT_HEAD(&waiting, packet, neighbours);
    }
}

// Returns the packets whose time has come. The result is the time until the next one, in seconds.
static double pass_on(void) {
    struct packet *packet;
    while ((packet = TAILQ_FIRST(&waiting)) && packet->due <= now()) {
        if (write(packet->device, packet->data, packet->size) < 0) perror("a delayed packet is lost");
        TAILQ_REMOVE(&waiting, packet, neighbours);
        free(packet);
    }
    return packet ? fmax(0, packet->due - now()) : 3600;
}

int main(int count, char **arguments) {
    double delay = atof(arguments[1]) / 1000;
    double jitter = atof(arguments[2]) / 1000;
    int devices = count - 3;
    struct pollfd sources[devices + 1];
    for (int at = 0; at < devices; at++) sources[at] = (struct pollfd){create(arguments[3 + at]), POLLIN};
    sources[devices] = (struct pollfd){STDIN_FILENO, POLLIN};
    // A wait for a processor or a late timer would add to the delay of all packets.
    setpriority(PRIO_PROCESS, 0, -20);
    prctl(PR_SET_TIMERSLACK, 1);
    // Fresh pages would cost more than the copies of the packets.
    mallopt(M_TRIM_THRESHOLD, 1 << 30);
    srand48(getpid());
    puts("ready");
    fflush(stdout);
    for (;;) {
        double rest = pass_on();
        struct timespec timeout = {.tv_sec = rest, .tv_nsec = fmod(rest, 1) * 1e9};
        if (ppoll(sources, devices + 1, &timeout, NULL) <= 0) continue;
        if (sources[devices].revents) return 0;
        for (int at = 0; at < devices; at++) {
            if (sources[at].revents) take(sources[at].fd, now() + delay + jitter * (2 * drand48() - 1));
        }
    }
}
