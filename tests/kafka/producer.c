// Publishes with librdkafka, and prints the messages per second and the 99th percentile of their latency in milliseconds.
//
//   producer TOPIC PARTITIONS MESSAGES PAYLOAD_FILE [SETTING=VALUE]...

#include <librdkafka/rdkafka.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

enum { TIMEOUT_MS = 120000 };

static int64_t *latencies_us;
static size_t delivered;

static void fail(const char *reason) {
    fprintf(stderr, "producer: %s\n", reason);
    exit(1);
}

static double now_s(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static int ascending(const void *left, const void *right) {
    int64_t difference = *(const int64_t *)left - *(const int64_t *)right;
    return (difference > 0) - (difference < 0);
}

static void on_delivery(rd_kafka_t *, const rd_kafka_message_t *message, void *) {
    if (message->err) fail(rd_kafka_err2str(message->err));
    latencies_us[delivered++] = rd_kafka_message_latency(message);
}

// Waits while the queue of the producer is full.
static void publish(rd_kafka_t *producer, rd_kafka_topic_t *topic, int partition, char *payload, size_t bytes) {
    while (rd_kafka_produce(topic, partition, RD_KAFKA_MSG_F_COPY, payload, bytes, NULL, 0, NULL) != 0) {
        if (rd_kafka_last_error() != RD_KAFKA_RESP_ERR__QUEUE_FULL) fail(rd_kafka_err2str(rd_kafka_last_error()));
        if (rd_kafka_poll(producer, TIMEOUT_MS) == 0) fail("no message was acknowledged in time");
    }
}

static void flush(rd_kafka_t *producer) {
    if (rd_kafka_flush(producer, TIMEOUT_MS)) fail("not all messages were acknowledged in time");
}

int main(int count, char **arguments) {
    static char payload[1 << 20], error[512];
    if (count < 5) fail("usage: producer TOPIC PARTITIONS MESSAGES PAYLOAD_FILE [SETTING=VALUE]...");
    int partitions = atoi(arguments[2]);
    int messages = atoi(arguments[3]);
    FILE *file = fopen(arguments[4], "rb");
    if (!file) fail("cannot open the file with the payload");
    size_t bytes = fread(payload, 1, sizeof payload, file);
    latencies_us = calloc(messages + partitions, sizeof *latencies_us);

    rd_kafka_conf_t *settings = rd_kafka_conf_new();
    for (int at = 5; at < count; at++) {
        char *value = arguments[at];
        char *name = strsep(&value, "=");
        if (rd_kafka_conf_set(settings, name, value, error, sizeof error)) fail(error);
    }
    rd_kafka_conf_set_dr_msg_cb(settings, on_delivery);
    rd_kafka_t *producer = rd_kafka_new(RD_KAFKA_PRODUCER, settings, error, sizeof error);
    if (!producer) fail(error);
    rd_kafka_topic_t *topic = rd_kafka_topic_new(producer, arguments[1], NULL);

    // Connects to all leaders before the measurement.
    for (int partition = 0; partition < partitions; partition++) publish(producer, topic, partition, payload, bytes);
    flush(producer);
    delivered = 0;

    double began = now_s();
    for (int number = 0; number < messages; number++) {
        publish(producer, topic, RD_KAFKA_PARTITION_UA, payload, bytes);
        if (number % 100 == 99) rd_kafka_poll(producer, 0);
    }
    flush(producer);
    double seconds = now_s() - began;
    qsort(latencies_us, delivered, sizeof *latencies_us, ascending);
    printf("%f %f\n", delivered / seconds, latencies_us[delivered * 99 / 100] / 1e3);
}
