// A member of a share group, with the record limit. It releases or rejects the first delivery of a record with that
// value, and accepts the rest. Arguments: bootstrap, topic, group, the number of deliveries.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"

	"github.com/twmb/franz-go/pkg/kgo"

	"ringmain/interop/wire"
)

func main() {
	client := wire.Must(kgo.NewClient(kgo.SeedBrokers(os.Args[1]), kgo.ConsumeTopics(os.Args[2]),
		kgo.ShareGroup(os.Args[3]), kgo.ShareMaxRecords(2), kgo.ShareMaxRecordsStrict()))
	defer client.Close()
	statuses := map[string]kgo.AckStatus{"RELEASE:1": kgo.AckRelease, "REJECT:1": kgo.AckReject}
	for left := wire.Must(strconv.Atoi(os.Args[4])); left > 0; {
		fetches := client.PollFetches(context.Background())
		wire.Check(fetches.Err())
		for _, record := range fetches.Records() {
			delivery := fmt.Sprintf("%s:%d", record.Value, record.DeliveryCount())
			status, found := statuses[delivery]
			if !found {
				status = kgo.AckAccept
			}
			record.Ack(status)
			fmt.Println(delivery)
			left--
		}
		wire.Check(client.FlushAcks(context.Background()))
	}
}
