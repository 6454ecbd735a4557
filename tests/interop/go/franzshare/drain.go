package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sys/unix"

	"ringmain/interop/wire"
)

func now() int64 {
	var clock unix.Timespec
	wire.Check(unix.ClockGettime(unix.CLOCK_MONOTONIC, &clock))
	return clock.Nano()
}

func drain(options []kgo.Opt, renews bool) {
	statuses := []kgo.AckStatus{kgo.AckAccept}
	if renews {
		statuses = []kgo.AckStatus{kgo.AckRenew, kgo.AckAccept}
		options = append(options, kgo.ShareMaxRecords(10), kgo.ShareMaxRecordsStrict())
	}
	// Results name no offsets, so a partition's records are confirmed only if all its results are good.
	var confirmed, failed sync.Map
	options = append(options, kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
		for _, result := range results {
			if result.Err == nil {
				confirmed.Store(result.Partition, true)
			} else {
				failed.Store(result.Partition, true)
				fmt.Fprintln(os.Stderr, "acknowledgement:", result.Partition, result.Err)
			}
		}
	}))
	client := wire.Must(kgo.NewClient(options...))
	for {
		polledAt := now()
		fetches := client.PollFetches(context.Background())
		receivedAt := now()
		fetches.EachError(func(_ string, partition int32, err error) { fmt.Fprintln(os.Stderr, "fetch:", partition, err) })
		time.Sleep(20 * time.Millisecond)
		for _, status := range statuses {
			confirmed.Clear()
			failed.Clear()
			sentAt := now()
			fetches.EachRecord(func(record *kgo.Record) { record.Ack(status) })
			wire.Check(client.FlushAcks(context.Background()))
			answeredAt := now()
			for _, record := range fetches.Records() {
				result := strings.ToUpper(status.String())
				_, isConfirmed := confirmed.Load(record.Partition)
				if _, hasFailed := failed.Load(record.Partition); hasFailed || !isConfirmed {
					result = "FAILED-" + result
				}
				fmt.Println(record.Partition, record.Offset, record.DeliveryCount(), string(record.Value),
					result, polledAt, receivedAt, sentAt, answeredAt)
			}
		}
	}
}
