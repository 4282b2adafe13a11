// Applications with default settings. harness/clients/ordinary.py describes their arguments and their output.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

const ordinaryPartitions = 3

// headers are those of every record.
var headers []kgo.RecordHeader

func ordinary(topic string, config map[string]string) {
	if size, err := strconv.Atoi(config["padding"]); err == nil {
		headers = []kgo.RecordHeader{{Key: "padding", Value: make([]byte, size)}}
		rand.Read(headers[0].Value)
	}
	ending, end := context.WithCancel(context.Background())
	var running sync.WaitGroup
	start := func(name string, work func(context.Context, *kgo.Client, string), options ...kgo.Opt) {
		seeds := kgo.SeedBrokers(strings.Split(config["bootstrap.servers"], ",")...)
		client, err := kgo.NewClient(append(options, seeds)...)
		must(err)
		running.Go(func() {
			defer client.Close()
			work(ending, client, name)
		})
	}
	toTopic := kgo.DefaultProduceTopic(topic)
	byHand := kgo.RecordPartitioner(kgo.ManualPartitioner())
	producer := []kgo.Opt{toTopic, byHand}
	if config["acks"] == "1" {
		producer = append(producer, kgo.RequiredAcks(kgo.LeaderAck()), kgo.DisableIdempotentWrite())
	}
	start("franz-go-producer", produceRecords, producer...)
	start("franz-go-transactions", commitRecords, toTopic, byHand, kgo.TransactionalID("franz-go-transactions"))
	start("franz-go-consumer", readRecords, kgo.ConsumeTopics(topic), kgo.ConsumerGroup("franz-go-consumer"))
	_, _ = io.ReadAll(os.Stdin)
	end()
	running.Wait()
}

func produceRecords(ending context.Context, client *kgo.Client, name string) {
	for runsAfter(ending, 250*time.Millisecond) {
		for _, record := range newRecords(name) {
			client.Produce(context.Background(), record, func(record *kgo.Record, err error) {
				if succeeded(name, err) {
					fmt.Printf("acked %s\n", record.Value)
				}
			})
		}
	}
	succeeded(name, client.Flush(context.Background()))
}

func commitRecords(ending context.Context, client *kgo.Client, name string) {
	ctx := context.Background()
	for runsAfter(ending, time.Second) {
		records := newRecords(name)
		if succeeded(name, client.BeginTransaction()) &&
			succeeded(name, client.ProduceSync(ctx, records...).FirstErr()) &&
			endTransaction(ending, client, name, kgo.TryCommit) {
			for _, record := range records {
				fmt.Printf("acked %s\n", record.Value)
			}
		} else {
			endTransaction(ending, client, name, kgo.TryAbort)
		}
	}
}

// endTransaction retries the commit or abort until its outcome is known, and returns true if it has succeeded.
func endTransaction(ending context.Context, client *kgo.Client, name string, how kgo.TransactionEndTry) bool {
	for {
		err := client.EndTransaction(context.Background(), how)
		if succeeded(name, err) {
			return true
		}
		var code *kerr.Error
		isFinal := errors.As(err, &code) && !code.Retriable && code != kerr.UnknownServerError
		if isFinal || !runsAfter(ending, time.Second) {
			return false
		}
	}
}

func readRecords(ending context.Context, client *kgo.Client, name string) {
	for ending.Err() == nil {
		fetches := client.PollFetches(ending)
		if ending.Err() == nil {
			fetches.EachError(func(_ string, _ int32, err error) { succeeded(name, err) })
		}
		fetches.EachRecord(func(record *kgo.Record) { fmt.Printf("read %s\n", record.Value) })
	}
	// Automatic commits lag one poll behind, so the client's manual asks for a last commit.
	succeeded(name, client.CommitUncommittedOffsets(context.Background()))
}

func newRecords(name string) (records []*kgo.Record) {
	for index := range int32(ordinaryPartitions) {
		value := fmt.Appendf(nil, "%s %d %d", name, index, time.Now().UnixMilli())
		records = append(records, &kgo.Record{Partition: index, Value: value, Headers: headers})
	}
	return records
}

// runsAfter sleeps, and returns true unless the program is to end.
func runsAfter(ending context.Context, pause time.Duration) bool {
	time.Sleep(pause)
	return ending.Err() == nil
}

// succeeded prints the error if there is one, and returns true otherwise.
func succeeded(name string, err error) bool {
	if err != nil {
		fmt.Println("error", name, strings.ReplaceAll(err.Error(), "\n", " "))
	}
	return err == nil
}
