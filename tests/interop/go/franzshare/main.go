// A member of a share group, as `queues.py` describes it.
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"strconv"

	"github.com/twmb/franz-go/pkg/kgo"

	"ringmain/interop/wire"
)

func main() {
	mode := os.Args[4]
	options := []kgo.Opt{kgo.SeedBrokers(os.Args[1]), kgo.ConsumeTopics(os.Args[2]), kgo.ShareGroup(os.Args[3])}
	if mode == "drain" || mode == "renew" {
		drain(options, mode == "renew")
	}
	options = append(options,
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) { wire.Check(results.Error()) }))
	// With the record limit it does not fetch ahead, so a holder does not get its own records again.
	if mode != "implicit" {
		options = append(options, kgo.ShareMaxRecords(2), kgo.ShareMaxRecordsStrict())
	}
	client := wire.Must(kgo.NewClient(options...))
	for left := wire.Must(strconv.Atoi(os.Args[5])); left > 0; {
		fetches := client.PollFetches(context.Background())
		wire.Check(fetches.Err())
		if mode == "explicit" && fetches.NumRecords() > 2 {
			panic("more records than the limit")
		}
		for _, record := range fetches.Records() {
			fmt.Println(record.Partition, record.Offset, record.DeliveryCount(), string(record.Value))
			left--
			if mode == "explicit" {
				acknowledge(client, record)
			}
		}
	}
	if mode == "hold" {
		wire.Must(io.ReadAll(os.Stdin))
		return
	}
	// Only a poll accepts implicitly, and closing would release the last records.
	client.MarkAcks(kgo.AckAccept)
	wire.Check(client.FlushAcks(context.Background()))
	client.Close()
}

func acknowledge(client *kgo.Client, record *kgo.Record) {
	status := kgo.AckAccept
	switch value := string(record.Value); {
	case value == "POISON", value == "RELEASE" && record.DeliveryCount() == 1:
		status = kgo.AckRelease
	case value == "REJECT":
		status = kgo.AckReject
	case value == "RENEW":
		record.Ack(kgo.AckRenew)
		wire.Check(client.FlushAcks(context.Background()))
	}
	record.Ack(status)
}
