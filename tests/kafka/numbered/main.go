// Like numbered.py, with franz-go. It takes the names of librdkafka's settings.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func read(path string) string {
	text, err := os.ReadFile(path)
	check(err)
	return string(text)
}

func options(settings map[string]string) []kgo.Opt {
	all := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(settings["bootstrap.servers"], ",")...),
		kgo.ClientID(settings["client.id"]),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelWarn, nil)),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerLinger(0),
		kgo.ProducerBatchMaxBytes(512),
	}
	if settings["enable.idempotence"] == "true" {
		// By default, the client hides a wrong sequence behind a new epoch.
		all = append(all, kgo.StopProducerOnDataLossDetected())
	} else {
		all = append(all, kgo.DisableIdempotentWrite(), kgo.MaxProduceRequestsInflightPerBroker(5), kgo.RecordRetries(0))
	}
	if authority, found := settings["ssl.ca.location"]; found {
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM([]byte(read(authority)))
		login := plain.Auth{User: settings["sasl.username"], Pass: settings["sasl.password"]}
		all = append(all, kgo.DialTLSConfig(&tls.Config{RootCAs: roots}), kgo.SASL(login.AsMechanism()))
	}
	return all
}

func delivered(record *kgo.Record, err error) {
	if err == nil {
		fmt.Println("acknowledged", string(record.Value), record.Offset)
	} else if errors.Is(err, kerr.OutOfOrderSequenceNumber) {
		// The client has stopped for good.
		log.Fatal(err)
	} else if refusal, found := errors.AsType[*kerr.Error](err); found {
		fmt.Println("failed", string(record.Value), refusal.Message)
	} else {
		fmt.Println("failed", string(record.Value), err)
	}
}

func main() {
	settings := map[string]string{}
	for line := range strings.Lines(read(os.Args[1])) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		settings[name] = value
	}
	topic := os.Args[2]
	client, err := kgo.NewClient(options(settings)...)
	check(err)
	leaders := map[int32]int32{}
	for {
		record := &kgo.Record{Topic: topic, Key: []byte(settings["client.id"])}
		if _, err := fmt.Scanln(&record.Partition, &record.Value); err != nil {
			break
		}
		leader, _, _ := client.PartitionLeader(topic, record.Partition)
		if known, found := leaders[record.Partition]; !found || known != leader {
			leaders[record.Partition] = leader
			fmt.Println("leader", record.Partition, leader)
		}
		client.Produce(context.Background(), record, delivered)
	}
	check(client.Flush(context.Background()))
}
