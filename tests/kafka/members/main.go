// Like members.py with franz-go, for the time until all members have partitions. It prints no records.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	text, err := os.ReadFile(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	settings := map[string]string{}
	for line := range strings.Lines(string(text)) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		settings[name] = value
	}
	topic := os.Args[2]
	count, err := strconv.Atoi(os.Args[3])
	if err != nil {
		log.Fatal(err)
	}
	began := time.Now()
	for member := range count {
		report := func(event string) func(context.Context, *kgo.Client, map[string][]int32) {
			return func(_ context.Context, _ *kgo.Client, partitions map[string][]int32) {
				fmt.Println(event, member, len(partitions[topic]), time.Since(began).Milliseconds())
			}
		}
		_, err := kgo.NewClient(
			kgo.SeedBrokers(strings.Split(settings["bootstrap.servers"], ",")...),
			kgo.ConsumerGroup(settings["group.id"]),
			kgo.ConsumeTopics(topic),
			kgo.OnPartitionsAssigned(report("assigned")),
			kgo.OnPartitionsRevoked(report("revoked")),
		)
		if err != nil {
			log.Fatal(err)
		}
	}
	select {}
}
