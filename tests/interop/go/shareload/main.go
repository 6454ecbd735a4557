// The load of `benches/queues.py`: members of new share groups that accept every record.
//
// It prints "ready" when all have their partitions, starts to poll at a line of input, prints its result as JSON when
// its acknowledgements are confirmed, and leaves the groups when its input ends.
package main

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ringmain/interop/wire"
)

var (
	bootstrap = flag.String("bootstrap", "", "")
	topic     = flag.String("topic", "", "")
	prefix    = flag.String("group", "", "the start of the groups' ids")
	groups    = flag.Int("groups", 1, "")
	members   = flag.Int("members", 1, "of each group")
	records   = flag.Int64("records", 0, "ends after so many, unless 0")
	seconds   = flag.Float64("seconds", 5, "ends after so long")
	heartbeat = flag.Duration("heartbeat", 5*time.Second, "share.heartbeat.interval.ms")
	wait      = flag.Duration("wait", 500*time.Millisecond, "fetch.max.wait.ms")
)

func main() {
	flag.Parse()
	admin := wire.Must(kgo.NewClient(kgo.SeedBrokers(*bootstrap)))
	var clients []*kgo.Client
	var ids []string
	for number := range *groups {
		group := fmt.Sprintf("%s-%d", *prefix, number)
		ids = append(ids, group)
		configure(admin, group)
		for range *members {
			clients = append(clients, wire.Must(kgo.NewClient(
				kgo.SeedBrokers(*bootstrap), kgo.ConsumeTopics(*topic), kgo.ShareGroup(group), kgo.FetchMaxWait(*wait),
				kgo.DisableClientMetrics(),
				kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) { wire.Check(results.Error()) }))))
		}
	}
	awaitAssignments(admin, ids)
	fmt.Println("ready")
	input := bufio.NewReader(os.Stdin)
	wire.Must(input.ReadString('\n'))
	consume(clients)
	wire.Must(io.ReadAll(input))
	each(clients, (*kgo.Client).Close)
}

func configure(admin *kgo.Client, group string) {
	request := kmsg.NewPtrIncrementalAlterConfigsRequest()
	request.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig,
		ResourceName: group,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
			{Name: "share.auto.offset.reset", Value: kmsg.StringPtr("earliest")},
			{Name: "share.heartbeat.interval.ms", Value: kmsg.StringPtr(fmt.Sprint(heartbeat.Milliseconds()))},
		},
	}}
	response := wire.Must(request.RequestWith(context.Background(), admin))
	wire.Check(kerr.ErrorForCode(response.Resources[0].ErrorCode))
	// Kafka applies it after the response.
	time.Sleep(200 * time.Millisecond)
}

func awaitAssignments(admin *kgo.Client, ids []string) {
	request := kmsg.NewPtrShareGroupDescribeRequest()
	request.GroupIDs = ids
	for deadline := time.Now().Add(2 * time.Minute); ; time.Sleep(200 * time.Millisecond) {
		response, err := request.RequestWith(context.Background(), admin)
		assigned := 0
		for i := 0; err == nil && i < len(response.Groups); i++ {
			for _, member := range response.Groups[i].Members {
				assigned += min(len(member.Assignment.TopicPartitions), 1)
			}
		}
		if assigned == *groups**members {
			break
		}
		if time.Now().After(deadline) {
			panic(fmt.Sprint(assigned, " members have partitions; last error: ", err))
		}
	}
	// The first members have yet to learn of the last.
	time.Sleep(*heartbeat)
}

func consume(clients []*kgo.Client) {
	begun := time.Now()
	running, stop := context.WithTimeout(context.Background(), time.Duration(*seconds*float64(time.Second)))
	defer stop()
	var accepted, served atomic.Int64
	each(clients, func(client *kgo.Client) {
		own := 0
		for running.Err() == nil {
			fetches := client.PollFetches(running)
			if running.Err() == nil {
				wire.Check(fetches.Err())
			}
			count := 0
			fetches.EachRecord(func(record *kgo.Record) {
				if record.DeliveryCount() == 1 {
					count++
				}
			})
			own += count
			if total := accepted.Add(int64(count)); *records > 0 && total >= *records {
				stop()
			}
			client.MarkAcks(kgo.AckAccept)
		}
		served.Add(int64(min(own, 1)))
		wire.Check(client.FlushAcks(context.Background()))
	})
	fmt.Printf(`{"records": %d, "seconds": %f, "members_served": %d}`+"\n",
		accepted.Load(), time.Since(begun).Seconds(), served.Load())
}

func each(clients []*kgo.Client, do func(*kgo.Client)) {
	var all sync.WaitGroup
	for _, client := range clients {
		all.Go(func() { do(client) })
	}
	all.Wait()
}
