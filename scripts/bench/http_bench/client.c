// The clients of the HTTP benchmark. Each prints: requests, seconds, median latency in ms (0 for librdkafka).
//
//   client http PORT SECONDS CONNECTIONS BYTES   repeats the NUL-terminated requests of standard input, or with 0 seconds
//                                                sends each once; a response must be a success of at least BYTES
//   client produce ADDRESS SECONDS TOPIC REQUESTS   librdkafka, with this many requests in flight
//   client fetch ADDRESS SECONDS TOPIC REQUESTS     librdkafka, which reads this many batches again and again
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <librdkafka/rdkafka.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum { RECORDS = 100, RECORD_BYTES = 1024, REQUESTS_MAX = 1 << 17, SAMPLES_MAX = 1 << 20, RESPONSE_BYTES_MAX = 1 << 20 };

static char *requests[REQUESTS_MAX];
static double latencies[SAMPLES_MAX], began, seconds;
static long count, port, bytes_min, delivered;
static atomic_long taken, answered;

static double now(void) {
  struct timespec at;
  clock_gettime(CLOCK_MONOTONIC, &at);
  return at.tv_sec + at.tv_nsec / 1e9;
}

static void receive(int stream, char *response) {
  char *body = nullptr;
  long filled = 0, length = 0;
  while (!body || response + filled < body + length) {
    ssize_t got = read(stream, response + filled, RESPONSE_BYTES_MAX - filled);
    if (got <= 0) errx(1, "the response ends early");
    response[filled += got] = 0;
    if (!body && (body = strstr(response, "\r\n\r\n"))) {
      char *header = strcasestr(response, "content-length:");
      if (!header) errx(1, "the response has no length");
      length = atol(strchr(header, ':') + 1);
      body += 4;
    }
  }
  // A produce response reports errors under status 200.
  int has_error = *body == '{' && strstr(body, "\"error_code\"");
  if (strncmp(response, "HTTP/1.1 200", 12) || has_error || length < bytes_min) errx(1, "wrong: %.500s", response);
}

static void *connection(void *unused) {
  struct sockaddr_in address = {AF_INET, htons(port), {htonl(INADDR_LOOPBACK)}};
  int stream = socket(AF_INET, SOCK_STREAM, 0), on = 1;
  char *response = malloc(RESPONSE_BYTES_MAX + 1);
  if (!response || connect(stream, (struct sockaddr *)&address, sizeof address)) err(1, "connect");
  setsockopt(stream, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
  for (long at = taken++; seconds ? now() < began + seconds : at < count; at = taken++) {
    ssize_t length = strlen(requests[at % count]);
    double sent = now();
    if (write(stream, requests[at % count], length) != length) err(1, "write");
    receive(stream, response);
    latencies[answered++ % SAMPLES_MAX] = now() - sent;
  }
  return nullptr;
}

static int ascending(const void *a, const void *b) { return (*(double *)a > *(double *)b) - (*(double *)a < *(double *)b); }

static void http(int connections) {
  for (size_t size = 0; count < REQUESTS_MAX && getdelim(&requests[count], &size, 0, stdin) > 0; size = 0) count++;
  if (!count) errx(1, "no requests");
  pthread_t threads[connections];
  began = now();
  for (int at = 0; at < connections; at++)
    if (pthread_create(&threads[at], nullptr, connection, nullptr)) errx(1, "no thread");
  for (int at = 0; at < connections; at++) pthread_join(threads[at], nullptr);
  double took = now() - began;
  long samples = answered < SAMPLES_MAX ? answered : SAMPLES_MAX;
  qsort(latencies, samples, sizeof *latencies, ascending);
  printf("%ld %f %f\n", (long)answered, took, latencies[samples / 2] * 1e3);
}

static void on_delivery(rd_kafka_t *client, const rd_kafka_message_t *record, void *unused) {
  if (record->err) errx(1, "%s", rd_kafka_err2str(record->err));
  delivered++;
}

// `settings` has names and values in turn, and ends with nullptr.
static rd_kafka_t *client_of(rd_kafka_type_t type, const char **settings) {
  char why[512];
  rd_kafka_conf_t *conf = rd_kafka_conf_new();
  for (; *settings; settings += 2)
    if (rd_kafka_conf_set(conf, settings[0], settings[1], why, sizeof why)) errx(1, "%s", why);
  if (type == RD_KAFKA_PRODUCER) rd_kafka_conf_set_dr_msg_cb(conf, on_delivery);
  rd_kafka_t *client = rd_kafka_new(type, conf, why, sizeof why);
  if (!client) errx(1, "%s", why);
  return client;
}

static void produce(const char *address, const char *name, long in_flight) {
  const char *settings[] = {"bootstrap.servers", address, "socket.nagle.disable", "true", "acks", "all",
                            "batch.num.messages", "100", nullptr};
  rd_kafka_t *client = client_of(RD_KAFKA_PRODUCER, settings);
  rd_kafka_topic_t *topic = rd_kafka_topic_new(client, name, nullptr);
  static char value[RECORD_BYTES];
  for (long sent = 0; !began || now() < began + seconds;) {
    for (int at = 0; at < RECORDS; at++, sent++)
      if (rd_kafka_produce(topic, 0, 0, value, sizeof value, nullptr, 0, nullptr)) errx(1, "the queue is full");
    // The first request waits for the connection, and is not measured.
    while (sent - delivered > (began ? in_flight - 1 : 0) * RECORDS) rd_kafka_poll(client, 100);
    if (!began) began = now();
  }
  if (rd_kafka_flush(client, 30000)) errx(1, "records are not delivered");
  printf("%ld %f 0\n", delivered / RECORDS - 1, now() - began);
}

static void fetch(const char *address, const char *name, long batches) {
  // One batch fits into a response. A full queue would pause the fetches.
  const char *settings[] = {"bootstrap.servers", address, "socket.nagle.disable", "true", "fetch.wait.max.ms", "10",
                            "max.partition.fetch.bytes", "110000", "queued.max.messages.kbytes", "1000000", nullptr};
  rd_kafka_topic_t *topic = rd_kafka_topic_new(client_of(RD_KAFKA_CONSUMER, settings), name, nullptr);
  double took = 0;
  for (; took < seconds; took += now() - began, count += batches - 1) {
    if (rd_kafka_consume_start(topic, 0, 0)) errx(1, "cannot consume");
    for (long batch = 0; batch < batches; batch++) {
      rd_kafka_message_t *records[RECORDS];
      if (rd_kafka_consume_batch(topic, 0, 30000, records, RECORDS) != RECORDS) errx(1, "records are missing");
      for (int at = 0; at < RECORDS; at++) {
        if (records[at]->err || records[at]->offset != batch * RECORDS + at) errx(1, "a record is wrong");
        rd_kafka_message_destroy(records[at]);
      }
      // The first batch waits for the seek, and is not measured.
      if (!batch) began = now();
    }
    rd_kafka_consume_stop(topic, 0);
  }
  printf("%ld %f 0\n", count, took);
}

int main(int argc, char **argv) {
  if (argc != 6) errx(2, "see the first lines of client.c");
  seconds = atof(argv[3]);
  if (!strcmp(argv[1], "http")) {
    port = atol(argv[2]);
    bytes_min = atol(argv[5]);
    http(atoi(argv[4]));
  } else {
    (strcmp(argv[1], "produce") ? fetch : produce)(argv[2], argv[4], atol(argv[5]));
  }
}
