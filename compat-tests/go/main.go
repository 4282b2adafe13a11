// A consumer group member with franz-go. harness/clients/member.py describes its arguments, commands and events.
//
// With `transactional.id` and `output`, it copies the records in transactions, and aborts every second one.
// With `share.acknowledgement.mode`, it is the share consumer of share.go.
// With `application`, it runs the applications of ordinary.go.
// With `administrator`, it runs the commands of administrator.go.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	topic, config := os.Args[1], map[string]string{}
	for _, pair := range os.Args[2:] {
		key, value, _ := strings.Cut(pair, "=")
		config[key] = value
	}
	if config["share.acknowledgement.mode"] != "" {
		share(topic, config)
		return
	}
	if config["application"] != "" {
		ordinary(topic, config)
		return
	}
	if config["administrator"] != "" {
		administer(strings.Split(topic, ","), config)
		return
	}
	commands := bufio.NewScanner(os.Stdin)
	for {
		ctx, leave := context.WithCancel(context.Background())
		go func() {
			commands.Scan()
			leave()
		}()
		if config["transactional.id"] == "" {
			consume(ctx, options(topic, config))
		} else {
			copyRecords(ctx, options(topic, config), config)
		}
		if !commands.Scan() {
			return
		}
	}
}

func options(topic string, config map[string]string) []kgo.Opt {
	event := func(name string) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(_ context.Context, _ *kgo.Client, topics map[string][]int32) {
			numbers := []int32{}
			for _, partitions := range topics {
				numbers = append(numbers, partitions...)
			}
			if len(numbers) > 0 {
				tell(name, numbers)
			}
		}
	}
	all := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(config["bootstrap.servers"], ",")...),
		kgo.ConsumerGroup(config["group.id"]),
		kgo.ConsumeTopics(topic),
		kgo.DisableAutoCommit(),
		kgo.OnPartitionsAssigned(event("assigned")),
		kgo.OnPartitionsRevoked(event("revoked")),
		kgo.OnPartitionsLost(event("revoked")),
	}
	if config["group.protocol"] == "consumer" {
		all = append(all, kgo.ServerSideBalancer())
	}
	if config["group.remote.assignor"] == "range" {
		all = append(all, kgo.Balancers(kgo.RangeBalancer()))
	}
	if id := config["group.instance.id"]; id != "" {
		all = append(all, kgo.InstanceID(id))
	}
	if strings.HasPrefix(topic, "^") {
		all = append(all, kgo.ConsumeRegex())
	}
	return all
}

func consume(ctx context.Context, options []kgo.Opt) {
	client, err := kgo.NewClient(options...)
	must(err)
	defer client.Close()
	for ctx.Err() == nil {
		if len(report(ctx, client.PollFetches(ctx))) > 0 {
			// The next commit makes up for a failed one, as with the asynchronous commits of other clients.
			_ = client.CommitUncommittedOffsets(context.Background())
		}
	}
}

func copyRecords(ctx context.Context, options []kgo.Opt, config map[string]string) {
	session, err := kgo.NewGroupTransactSession(append(options, kgo.TransactionalID(config["transactional.id"]))...)
	must(err)
	defer session.Close()
	for commits := false; ctx.Err() == nil; {
		records := report(ctx, session.PollRecords(ctx, 10))
		if len(records) == 0 {
			continue
		}
		must(session.Begin())
		for _, record := range records {
			must(session.ProduceSync(context.Background(), &kgo.Record{Topic: config["output"], Value: record.Value}).FirstErr())
		}
		_, err := session.End(context.Background(), kgo.TransactionEndTry(commits))
		must(err)
		commits = !commits
	}
}

// report prints the errors and records of a poll, and returns the records.
func report(ctx context.Context, fetches kgo.Fetches) []*kgo.Record {
	if ctx.Err() == nil {
		fetches.EachError(func(_ string, _ int32, err error) { tell("error", err.Error()) })
	}
	fetches.EachRecord(func(record *kgo.Record) { tell("record", string(record.Value)) })
	return fetches.Records()
}

func tell(event string, what any) {
	line, err := json.Marshal([]any{event, what})
	must(err)
	fmt.Println(string(line))
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}
