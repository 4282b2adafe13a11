// A share consumer with franz-go. harness/clients/worker.py describes its arguments, commands and events.

package main

import (
	"bufio"
	"context"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func share(topic string, config map[string]string) {
	ctx, leave := context.WithCancel(context.Background())
	waiting, resume := context.WithCancel(ctx)
	defer resume()
	go func() {
		for commands := bufio.NewScanner(os.Stdin); commands.Scan(); {
			resume()
		}
		leave()
	}()
	var failed sync.Map
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(config["bootstrap.servers"], ",")...),
		kgo.ShareGroup(config["group.id"]),
		kgo.ConsumeTopics(topic),
		// A worker that is busy does not acquire more records, as with the other clients.
		kgo.MaxConcurrentFetches(0),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			for _, result := range results {
				if result.Err != nil {
					failed.Store(result.Partition, true)
				}
			}
		}),
	)
	must(err)
	defer client.Close()
	explicit := config["share.acknowledgement.mode"] == "explicit"
	for ctx.Err() == nil {
		fetches := client.PollFetches(ctx)
		if ctx.Err() == nil {
			fetches.EachError(func(_ string, _ int32, err error) { tell("error", err.Error()) })
		}
		fetches.EachRecord(func(record *kgo.Record) {
			if answer := work(record, waiting.Done()); explicit {
				record.Ack(answer)
			}
		})
		if explicit && fetches.NumRecords() > 0 {
			must(client.FlushAcks(context.Background()))
			confirmed := []int32{}
			fetches.EachPartition(func(fetched kgo.FetchTopicPartition) {
				if _, found := failed.Load(fetched.Partition); !found {
					confirmed = append(confirmed, fetched.Partition)
				}
			})
			failed.Clear()
			tell("committed", confirmed)
		}
	}
}

func work(record *kgo.Record, resumed <-chan struct{}) kgo.AckStatus {
	value, count := string(record.Value), int(record.DeliveryCount())
	tell("delivered", map[string]any{"partition": record.Partition, "count": count, "value": value})
	words := strings.Split(value, " ")
	switch words[min(count, len(words)-1)] {
	case "release":
		return kgo.AckRelease
	case "reject":
		return kgo.AckReject
	case "hold":
		<-resumed
	case "renew":
		for {
			select {
			case <-resumed:
				return kgo.AckAccept
			case <-time.After(200 * time.Millisecond):
				record.Ack(kgo.AckRenew)
			}
		}
	}
	return kgo.AckAccept
}
