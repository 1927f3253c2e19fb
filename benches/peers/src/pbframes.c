/* pbframes: sends Ethernet frames into a veth interface, for xdp.py. Prints one JSON object, and stops by itself.
 *
 * pbframes paced INTERFACE FRAMES SECONDS RATE
 *   The frames of the file in turn, 32 at a time, by AF_XDP: the cheapest sender that can sleep in between. RATE 0: without pause.
 *   Tells the processor time of the whole machine meanwhile: all that /proc/stat counts neither as idle nor as stolen; and its own.
 * pbframes flood INTERFACE FRAMES SECONDS RATE
 *   Each frame (UDP over IPv4) 32 times in a row, as one packet that the kernel segments: several times as many as `paced` can send.
 *   The interface must not offload that (tx-udp-segmentation).
 *
 * FRAMES: records of u16 little-endian length + frame. Refuses every interface but a veth whose name begins with "pb".
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <linux/ethtool.h>
#include <linux/if_packet.h>
#include <linux/if_xdp.h>
#include <linux/sockios.h>
#include <linux/virtio_net.h>
#include <net/if.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

enum { FRAMES = 8192, CHUNK = 2048, RING = 1024, BURST = 32 };
static uint8_t *area;
static struct xdp_desc frames[FRAMES];
static int count;

static void die(const char *what) { perror(what); exit(2); }
static double now(void) { struct timespec t; clock_gettime(CLOCK_MONOTONIC, &t); return t.tv_sec + t.tv_nsec / 1e9; }
static void nap(double seconds) { struct timespec t = { 0, seconds * 1e9 }; nanosleep(&t, NULL); }

/* Seconds in which processors did not work for this machine; the kernel measures idle time exactly, and only samples the rest. */
static double unused(void) {
    unsigned long long idle, waiting, stolen;
    FILE *f = fopen("/proc/stat", "r");
    if (!f || fscanf(f, "cpu %*u %*u %*u %llu %llu %*u %*u %llu", &idle, &waiting, &stolen) != 3) die("/proc/stat");
    fclose(f);
    return (double)(idle + waiting + stolen) / sysconf(_SC_CLK_TCK);
}

static int veth(const char *name) {
    struct ethtool_drvinfo about = { .cmd = ETHTOOL_GDRVINFO };
    struct ifreq request = { .ifr_data = (void *)&about };
    snprintf(request.ifr_name, IFNAMSIZ, "%s", name);
    if (ioctl(socket(AF_INET, SOCK_DGRAM, 0), SIOCETHTOOL, &request)) die(name);
    if (strcmp(about.driver, "veth") || strncmp(name, "pb", 2)) { fprintf(stderr, "%s is no cable of xdp.py\n", name); exit(2); }
    return if_nametoindex(name);
}

static void read_frames(const char *path) {
    FILE *f = fopen(path, "r");
    area = mmap(NULL, FRAMES * CHUNK, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (!f || area == MAP_FAILED) die(path);
    for (uint8_t len[2]; count < FRAMES && fread(len, 2, 1, f); count++) {
        /* At varying offsets, so that the frames use all sets of the caches. */
        struct xdp_desc frame = { .addr = count * CHUNK + count / 2 % 14 * 128, .len = len[0] | len[1] << 8 };
        if (frame.len > 256 || !fread(area + frame.addr, frame.len, 1, f)) die("a frame");
        frames[count] = frame;
    }
    if (!count) die("no frames");
}

static void paced(int interface, double seconds, double rate) {
    int s = socket(AF_XDP, SOCK_RAW, 0), entries = RING;
    struct xdp_umem_reg memory = { .addr = (uintptr_t)area, .len = FRAMES * CHUNK, .chunk_size = CHUNK };
    struct xdp_mmap_offsets at;
    socklen_t len = sizeof at;
    if (setsockopt(s, SOL_XDP, XDP_UMEM_REG, &memory, sizeof memory) || setsockopt(s, SOL_XDP, XDP_UMEM_FILL_RING, &entries, 4)
        || setsockopt(s, SOL_XDP, XDP_UMEM_COMPLETION_RING, &entries, 4) || setsockopt(s, SOL_XDP, XDP_TX_RING, &entries, 4)
        || getsockopt(s, SOL_XDP, XDP_MMAP_OFFSETS, &at, &len)) die("AF_XDP");
    char *tx = mmap(NULL, at.tx.desc + RING * sizeof *frames, PROT_READ | PROT_WRITE, MAP_SHARED, s, XDP_PGOFF_TX_RING);
    char *done = mmap(NULL, at.cr.desc + RING * 8, PROT_READ | PROT_WRITE, MAP_SHARED, s, XDP_UMEM_PGOFF_COMPLETION_RING);
    if (tx == MAP_FAILED || done == MAP_FAILED) die("rings");
    struct sockaddr_xdp address = { .sxdp_family = AF_XDP, .sxdp_ifindex = interface, .sxdp_flags = XDP_COPY };
    for (int tries = 0; bind(s, (void *)&address, sizeof address); nap(0.01))
        if (errno != EBUSY || ++tries > 500) die("bind");
#define WORD(ring, offset) (*(_Atomic uint32_t *)(ring + offset))
    prctl(PR_SET_TIMERSLACK, 1);
    uint32_t sent = 0;
    double before = unused(), own = -(double)clock(), begun = now(), t;
    while ((t = now() - begun) < seconds) {
        if (rate && sent > t * rate) { nap(sent / rate - t); continue; }
        for (int i = 0; i < BURST; i++, sent++) ((struct xdp_desc *)(tx + at.tx.desc))[sent % RING] = frames[sent % count];
        WORD(tx, at.tx.producer) = sent;
        while (WORD(tx, at.tx.consumer) != sent && now() - begun < seconds + 1) {
            if (sendto(s, NULL, 0, MSG_DONTWAIT, NULL, 0) < 0 && errno != EAGAIN && errno != EBUSY) die("sendto");
            WORD(done, at.cr.consumer) = WORD(done, at.cr.producer);
        }
    }
    nap(0.05); /* the server answers what is left */
    double busy = (now() - begun) * sysconf(_SC_NPROCESSORS_ONLN) - (unused() - before);
    printf("{\"sent\": %u, \"seconds\": %.4f, \"busy\": %.4f, \"own\": %.4f}\n", sent, t, busy, (own + clock()) / CLOCKS_PER_SEC);
}

/* The one's complement sum (RFC 1071). */
static uint16_t sum(const uint8_t *octets, int len, uint32_t total) {
    for (int at = 0; at < len; at += 2) total += octets[at] << 8 | octets[at + 1];
    while (total >> 16) total = (total >> 16) + (total & 0xffff);
    return total;
}

static void flood(int interface, double seconds, double rate) {
    enum { IP = 14, UDP = 34, PAYLOAD = 42, GSO_UDP_L4 = 5 };
    int s = socket(AF_PACKET, SOCK_RAW, 0), on = 1;
    struct sockaddr_ll to = { .sll_family = AF_PACKET, .sll_protocol = htons(0x0800), .sll_ifindex = interface };
    if (setsockopt(s, SOL_PACKET, PACKET_VNET_HDR, &on, sizeof on)) die("AF_PACKET");
    /* Frames that wait at the other end count against this socket. With the default, they would slow the flood down. */
    if (setsockopt(s, SOL_SOCKET, SO_SNDBUFFORCE, &(int){ 1 << 28 }, sizeof(int))) die("SO_SNDBUFFORCE");
    static struct { struct virtio_net_hdr how; uint8_t frame[PAYLOAD + BURST * 256]; } packet;
    prctl(PR_SET_TIMERSLACK, 1);
    uint32_t sent = 0;
    double begun = now(), t;
    while ((t = now() - begun) < seconds) {
        if (sent > t * rate) { nap(sent / rate - t); continue; }
        struct xdp_desc one = frames[sent / BURST % count];
        int len = one.len - PAYLOAD, udp_len = 8 + BURST * len;
        uint8_t *f = memcpy(packet.frame, area + one.addr, PAYLOAD);
        for (int i = 0; i < BURST; i++) memcpy(f + PAYLOAD + i * len, area + one.addr + PAYLOAD, len);
#define PUT(at, word) (*(uint16_t *)(f + at) = htons(word))
        PUT(IP + 2, 20 + udp_len), PUT(UDP + 4, udp_len), PUT(UDP + 6, sum(f + IP + 12, 8, 17 + udp_len));
        packet.how = (struct virtio_net_hdr){ VIRTIO_NET_HDR_F_NEEDS_CSUM, GSO_UDP_L4, PAYLOAD, len, UDP, 6 };
        if (sendto(s, &packet, sizeof packet.how + UDP + udp_len, 0, (void *)&to, sizeof to) < 0 && errno != ENOBUFS) die("sendto");
        sent += BURST;
    }
    printf("{\"sent\": %u, \"seconds\": %.4f}\n", sent, t);
}

int main(int argc, char **argv) {
    if (argc != 6 || atof(argv[4]) > 30) { fputs("pbframes paced|flood INTERFACE FRAMES SECONDS(at most 30) RATE\n", stderr); return 2; }
    int interface = veth(argv[2]);
    read_frames(argv[3]);
    (strcmp(argv[1], "flood") ? paced : flood)(interface, atof(argv[4]), atof(argv[5]));
}
