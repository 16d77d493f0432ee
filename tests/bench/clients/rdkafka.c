/* A load generator on librdkafka, the client that most language bindings wrap:
 *
 *   rdkafka produce|replay|consume BOOTSTRAP TOPIC RECORDS RECORD_BYTES [KEY=VALUE...]
 *
 * Produces RECORDS records unthrottled (acks=all, idempotent), or consumes that many from the start of the topic.
 * `replay` produces in a cycle the values in RECORD_BYTES bytes of standard input, each after its native 32-bit length.
 * Prints the results as JSON, and exits with code 1 if a record fails. */

#include <librdkafka/rdkafka.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

/* The latency histogram has 32 buckets per power of two, a resolution of 3 %. */
enum { BUCKETS = 32, POWERS = 48, BATCH = 10000 };

static uint64_t histogram[POWERS * BUCKETS];
static uint64_t acknowledged, failed;
static int64_t max_us;

static void stop(const char *what, const char *why) {
    fprintf(stderr, "rdkafka: %s: %s\n", what, why);
    exit(1);
}

static double seconds_now(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec + now.tv_nsec / 1e9;
}

static void count(int64_t us) {
    uint64_t value = us < BUCKETS ? BUCKETS : (uint64_t)us;
    int power = 63 - __builtin_clzll(value);
    size_t place = (size_t)(power - 5) * BUCKETS + ((value >> (power - 5)) & (BUCKETS - 1));
    if (place < POWERS * BUCKETS)
        histogram[place]++;
    if (us > max_us)
        max_us = us;
}

static double percentile_ms(double share) {
    uint64_t wanted = (uint64_t)(share * acknowledged), seen = 0;
    for (size_t place = 0; place < POWERS * BUCKETS; place++) {
        seen += histogram[place];
        if (seen > wanted)
            return (double)((BUCKETS + place % BUCKETS) << (place / BUCKETS)) / 1000;
    }
    return max_us / 1000.0;
}

static void on_delivery(rd_kafka_t *client, const rd_kafka_message_t *message, void *opaque) {
    (void)client, (void)opaque;
    if (message->err) {
        if (!failed++)
            fprintf(stderr, "rdkafka: %s\n", rd_kafka_err2str(message->err));
        return;
    }
    acknowledged++;
    count(rd_kafka_message_latency(message));
}

static void set(rd_kafka_conf_t *conf, const char *key, const char *value) {
    char error[512];
    if (rd_kafka_conf_set(conf, key, value, error, sizeof(error)) != RD_KAFKA_CONF_OK)
        stop(key, error);
}

static rd_kafka_t *connect_as(rd_kafka_type_t type, rd_kafka_conf_t *conf) {
    char error[512];
    rd_kafka_t *client = rd_kafka_new(type, conf, error, sizeof(error));
    if (!client)
        stop("client", error);
    return client;
}

static void report(uint64_t records, double seconds) {
    printf("{\"records\": %llu, \"seconds\": %.4f, \"p50_ms\": %.3f, \"p99_ms\": %.3f, "
           "\"max_ms\": %.3f}\n",
           (unsigned long long)records, seconds, percentile_ms(0.5), percentile_ms(0.99), max_us / 1000.0);
}

static void produce(rd_kafka_conf_t *conf, const char *name, uint64_t records, size_t bytes, int replay) {
    set(conf, "acks", "all");
    set(conf, "enable.idempotence", "true");
    rd_kafka_conf_set_dr_msg_cb(conf, on_delivery);
    rd_kafka_t *client = connect_as(RD_KAFKA_PRODUCER, conf);
    rd_kafka_topic_t *topic = rd_kafka_topic_new(client, name, NULL);
    char *value = malloc(bytes + 1);
    if (!topic || !value)
        stop(name, "cannot begin");
    for (size_t at = 0; at < bytes; at++)
        value[at] = (char)('a' + rand() % 26);
    if (replay && fread(value, 1, bytes, stdin) != bytes)
        stop("replay", "too little input");
    size_t next = 0, prefix = replay ? sizeof(uint32_t) : 0;
    double began = seconds_now();
    for (uint64_t sent = 0; sent < records;) {
        uint32_t size = (uint32_t)bytes;
        memcpy(&size, value + next, prefix);
        /* The value outlives the producer, so librdkafka need not copy it. */
        if (!rd_kafka_produce(topic, RD_KAFKA_PARTITION_UA, 0, value + next + prefix, size, NULL, 0, NULL)) {
            if ((next += prefix + size) >= bytes)
                next = 0;
            if (++sent % 1024 == 0)
                rd_kafka_poll(client, 0);
        } else if (rd_kafka_last_error() == RD_KAFKA_RESP_ERR__QUEUE_FULL) {
            rd_kafka_poll(client, 10);
        } else {
            stop("produce", rd_kafka_err2str(rd_kafka_last_error()));
        }
    }
    while (acknowledged + failed < records)
        rd_kafka_poll(client, 100);
    report(acknowledged, seconds_now() - began);
    rd_kafka_topic_destroy(topic);
    rd_kafka_destroy(client);
    free(value);
}

static void assign_all(rd_kafka_t *client, const char *name) {
    const rd_kafka_metadata_t *metadata;
    rd_kafka_topic_t *topic = rd_kafka_topic_new(client, name, NULL);
    rd_kafka_resp_err_t error = rd_kafka_metadata(client, 0, topic, &metadata, 10000);
    if (error || metadata->topic_cnt != 1 || metadata->topics[0].err)
        stop(name, error ? rd_kafka_err2str(error) : "no such topic");
    int partitions = metadata->topics[0].partition_cnt;
    rd_kafka_topic_partition_list_t *all = rd_kafka_topic_partition_list_new(partitions);
    for (int partition = 0; partition < partitions; partition++)
        rd_kafka_topic_partition_list_add(all, name, partition)->offset = RD_KAFKA_OFFSET_BEGINNING;
    if ((error = rd_kafka_assign(client, all)))
        stop("assign", rd_kafka_err2str(error));
    rd_kafka_topic_partition_list_destroy(all);
    rd_kafka_metadata_destroy(metadata);
    rd_kafka_topic_destroy(topic);
}

static void consume(rd_kafka_conf_t *conf, const char *name, uint64_t records, size_t bytes) {
    static rd_kafka_message_t *messages[BATCH];
    set(conf, "group.id", "bench");
    set(conf, "enable.auto.commit", "false");
    /* By default librdkafka stops fetching for a second once 100,000 records are queued, which would penalize
     * the faster broker. */
    set(conf, "queued.min.messages", "10000000");
    set(conf, "queued.max.messages.kbytes", "2097151");
    rd_kafka_t *client = connect_as(RD_KAFKA_CONSUMER, conf);
    rd_kafka_poll_set_consumer(client);
    rd_kafka_queue_t *queue = rd_kafka_queue_get_consumer(client);
    double began = seconds_now();
    assign_all(client, name);
    uint64_t read = 0;
    while (read < records) {
        /* A batch read waits until the batch is full, so request no more records than remain. */
        size_t wanted = records - read < BATCH ? records - read : BATCH;
        ssize_t got = rd_kafka_consume_batch_queue(queue, 30000, messages, wanted);
        if (got <= 0)
            stop("consume", "no record within 30 s");
        for (ssize_t at = 0; at < got; at++) {
            if (messages[at]->err)
                stop("consume", rd_kafka_message_errstr(messages[at]));
            if (messages[at]->len != bytes)
                stop("consume", "a record of another size");
            rd_kafka_message_destroy(messages[at]);
        }
        read += (uint64_t)got;
    }
    report(read, seconds_now() - began);
    rd_kafka_queue_destroy(queue);
    rd_kafka_consumer_close(client);
    rd_kafka_destroy(client);
}

int main(int argc, char **argv) {
    if (argc < 6)
        stop("usage", "rdkafka produce|replay|consume BOOTSTRAP TOPIC RECORDS RECORD_BYTES [KEY=VALUE...]");
    rd_kafka_conf_t *conf = rd_kafka_conf_new();
    set(conf, "bootstrap.servers", argv[2]);
    for (int at = 6; at < argc; at++) {
        char *value = strchr(argv[at], '=');
        if (!value)
            stop(argv[at], "is not KEY=VALUE");
        *value++ = '\0';
        set(conf, argv[at], value);
    }
    uint64_t records = strtoull(argv[4], NULL, 10);
    size_t bytes = strtoul(argv[5], NULL, 10);
    int replay = !strcmp(argv[1], "replay");
    if (replay || !strcmp(argv[1], "produce"))
        produce(conf, argv[3], records, bytes, replay);
    else if (!strcmp(argv[1], "consume"))
        consume(conf, argv[3], records, bytes);
    else
        stop(argv[1], "is not an action");
    return failed > 0;
}
