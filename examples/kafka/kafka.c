// Publishes greetings and reads them as a consumer group. Needs librdkafka.
//
//   cc kafka.c -lrdkafka && ./a.out
#include <librdkafka/rdkafka.h>
#include <stdlib.h>
#include <string.h>

static char error[512];

static void fail(const char *reason) {
    fprintf(stderr, "%s\n", reason);
    exit(1);
}

static void set(rd_kafka_conf_t *settings, const char *name, const char *value) {
    if (rd_kafka_conf_set(settings, name, value, error, sizeof error) != RD_KAFKA_CONF_OK) fail(error);
}

static rd_kafka_t *start(rd_kafka_type_t type, rd_kafka_conf_t *settings) {
    set(settings, "bootstrap.servers", "127.0.0.1:8000");
    rd_kafka_t *client = rd_kafka_new(type, settings, error, sizeof error);
    if (!client) fail(error);
    return client;
}

static void stored(rd_kafka_t *producer, const rd_kafka_message_t *message, void *context) {
    if (message->err) fail(rd_kafka_message_errstr(message));
    printf("stored at offset %" PRId64 "\n", message->offset);
}

static void publish(void) {
    rd_kafka_conf_t *settings = rd_kafka_conf_new();
    set(settings, "enable.idempotence", "true");
    rd_kafka_conf_set_dr_msg_cb(settings, stored);
    rd_kafka_t *producer = start(RD_KAFKA_PRODUCER, settings);
    char *greetings[] = {"Hello Ada", "Hello Grace", "Hello Edsger"};
    for (int i = 0; i < 3; i++) {
        rd_kafka_resp_err_t refusal = rd_kafka_producev(
            producer, RD_KAFKA_V_TOPIC("greetings"), RD_KAFKA_V_VALUE(greetings[i], strlen(greetings[i])), RD_KAFKA_V_END);
        if (refusal) fail(rd_kafka_err2str(refusal));
    }
    if (rd_kafka_flush(producer, 20000)) fail("no acknowledgement within 20 s");
    rd_kafka_destroy(producer);
}

static void consume(void) {
    rd_kafka_conf_t *settings = rd_kafka_conf_new();
    set(settings, "group.id", "readers");
    set(settings, "auto.offset.reset", "earliest");
    rd_kafka_t *consumer = start(RD_KAFKA_CONSUMER, settings);
    rd_kafka_topic_partition_list_t *topics = rd_kafka_topic_partition_list_new(1);
    rd_kafka_topic_partition_list_add(topics, "greetings", RD_KAFKA_PARTITION_UA);
    if (rd_kafka_subscribe(consumer, topics)) fail("cannot subscribe");
    rd_kafka_topic_partition_list_destroy(topics);
    for (int i = 0; i < 3; i++) {
        rd_kafka_message_t *message = rd_kafka_consumer_poll(consumer, 20000);
        if (!message) fail("no message within 20 s");
        if (message->err) fail(rd_kafka_message_errstr(message));
        printf("%.*s\n", (int)message->len, (char *)message->payload);
        rd_kafka_message_destroy(message);
    }
    rd_kafka_consumer_close(consumer);
    rd_kafka_destroy(consumer);
}

int main(void) {
    publish();
    consume();
}
