// Commits one transaction after the other with franz-go, and reads them with read_committed. It is the client of
// tests/bench/transactions, and prints its figures as JSON.
package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"flag"
	"log"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// read reports when the last message of each transaction arrives.
func read(ctx context.Context, reader *kgo.Client, messages int, arrivals chan<- arrival) {
	counts := map[uint64]int{}
	for {
		fetches := reader.PollFetches(ctx)
		check(fetches.Err())
		now := time.Now()
		fetches.EachRecord(func(record *kgo.Record) {
			number := binary.BigEndian.Uint64(record.Value)
			counts[number]++
			if counts[number] == messages {
				arrivals <- arrival{int(number), now}
			} else if counts[number] > messages {
				log.Fatalf("transaction %d has more than %d messages", number, messages)
			}
		})
	}
}

type arrival struct {
	transaction int
	at          time.Time
}

func main() {
	servers := flag.String("servers", "", "addresses, separated by commas")
	topic := flag.String("topic", "", "an empty topic, and the transactional id")
	partitions := flag.Int("partitions", 1, "partitions of the topic, which get the messages in turn")
	messages := flag.Int("messages", 1, "messages in a transaction")
	valueBytes := flag.Int("value-bytes", 100, "size of a message, at least 8")
	duration := flag.Duration("duration", 5*time.Second, "measured time")
	old := flag.Bool("old-protocol", false, "use the protocol before KIP-890")
	flag.Parse()

	ctx, cancel := context.WithTimeout(context.Background(), *duration+2*time.Minute)
	defer cancel()
	seeds := kgo.SeedBrokers(strings.Split(*servers, ",")...)
	versions := kversion.Stable()
	if *old {
		versions = kversion.V3_9_0()
	}
	producer, err := kgo.NewClient(seeds, kgo.MaxVersions(versions), kgo.TransactionalID(*topic), kgo.DefaultProduceTopic(*topic),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.MaxBufferedRecords(*messages+1), kgo.MetadataMinAge(100*time.Millisecond))
	check(err)
	reader, err := kgo.NewClient(seeds, kgo.ConsumeTopics(*topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.MetadataMinAge(100*time.Millisecond))
	check(err)
	arrivals := make(chan arrival, 1<<20)
	go read(ctx, reader, *messages, arrivals)

	sent := 0
	var commits []time.Time
	transact := func() {
		value := make([]byte, *valueBytes)
		binary.BigEndian.PutUint64(value, uint64(len(commits)))
		check(producer.BeginTransaction())
		for range *messages {
			record := &kgo.Record{Value: value, Partition: int32(sent % *partitions)}
			producer.Produce(ctx, record, func(_ *kgo.Record, err error) { check(err) })
			sent++
		}
		check(producer.Flush(ctx))
		commits = append(commits, time.Now())
		check(producer.EndTransaction(ctx, kgo.TryCommit))
	}

	// The first transactions open connections and find leaders, so they are not measured.
	for range *partitions {
		transact()
	}
	for range *partitions {
		<-arrivals
	}
	began := time.Now()
	for time.Since(began) < *duration {
		transact()
	}
	seconds := time.Since(began).Seconds()
	latencies := make([]float64, len(commits)-*partitions)
	for index := range latencies {
		next := <-arrivals
		latencies[index] = 1000 * next.at.Sub(commits[next.transaction]).Seconds()
	}
	slices.Sort(latencies)
	check(json.NewEncoder(os.Stdout).Encode(map[string]any{
		"transactions": len(latencies),
		"per_second":   float64(len(latencies)) / seconds,
		"p50_ms":       latencies[len(latencies)/2],
		"p99_ms":       latencies[len(latencies)*99/100],
	}))
	os.Exit(0)
}
