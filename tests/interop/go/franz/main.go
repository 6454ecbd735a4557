// franz-go.
package main

import (
	"context"
	"maps"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ringmain/interop/wire"
)

var codecs = map[string]kgo.CompressionCodec{
	"none":   kgo.NoCompression(),
	"gzip":   kgo.GzipCompression(),
	"snappy": kgo.SnappyCompression(),
	"lz4":    kgo.Lz4Compression(),
	"zstd":   kgo.ZstdCompression(),
}

var assignors = map[string]kgo.GroupBalancer{
	"range":              kgo.RangeBalancer(),
	"cooperative-sticky": kgo.CooperativeStickyBalancer(),
}

type client struct {
	bootstrap string
	admin     *kadm.Client
}

func main() {
	wire.Run(connect, consume)
}

func connect(bootstrap string) wire.Client {
	return client{bootstrap, kadm.NewClient(wire.Must(kgo.NewClient(kgo.SeedBrokers(bootstrap))))}
}

func (it client) Create(topic string, partitions int, config map[string]string) {
	values := map[string]*string{}
	for name, value := range config {
		values[name] = &value
	}
	wire.Must(it.admin.CreateTopic(context.Background(), int32(partitions), -1, values, topic))
}

func (it client) Produce(topic, codec string, records []wire.Record) {
	producer := wire.Must(kgo.NewClient(
		kgo.SeedBrokers(it.bootstrap),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(codecs[codec]),
	))
	defer producer.Close()
	wire.Check(producer.ProduceSync(context.Background(), toSend(topic, records)...).FirstErr())
}

// Transact reads as the group up to the offsets: the client's sessions commit nothing else.
func (it client) Transact(transaction wire.Transaction) {
	ctx := context.Background()
	session := wire.Must(kgo.NewGroupTransactSession(
		kgo.SeedBrokers(it.bootstrap),
		kgo.TransactionalID(transaction.ID),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ConsumerGroup(transaction.Group),
		kgo.ConsumeTopics(transaction.Topic),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.RequireStableFetchOffsets(),
	))
	defer session.Close()
	unread := maps.Clone(transaction.Offsets)
	for len(unread) > 0 {
		fetches := session.PollFetches(ctx)
		wire.Check(fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) {
			if record.Offset+1 == unread[record.Partition] {
				delete(unread, record.Partition)
			}
		})
	}
	wire.Check(session.Begin())
	records := toSend(transaction.Topic, transaction.Records)
	wire.Check(session.ProduceSync(ctx, records...).FirstErr())
	if wire.Must(session.End(ctx, kgo.TransactionEndTry(transaction.Commit))) != transaction.Commit {
		panic("the transaction ended otherwise")
	}
}

func toSend(topic string, records []wire.Record) []*kgo.Record {
	sent := []*kgo.Record{}
	for _, record := range records {
		headers := []kgo.RecordHeader{}
		for name, value := range record.Headers {
			headers = append(headers, kgo.RecordHeader{Key: name, Value: []byte(value)})
		}
		sent = append(sent, &kgo.Record{
			Topic:     topic,
			Partition: record.Partition,
			Timestamp: time.UnixMilli(record.Timestamp),
			Key:       wire.Bytes(record.Key),
			Value:     wire.Bytes(record.Value),
			Headers:   headers,
		})
	}
	return sent
}

func (it client) List() wire.Lists {
	return wire.Lists{
		Topics: wire.Must(it.admin.ListTopics(context.Background())).Names(),
		Groups: wire.Must(it.admin.ListGroups(context.Background())).Groups(),
	}
}

func (it client) Describe(topic, group string, timestamp int64) wire.Description {
	ctx := context.Background()
	config := map[string]string{}
	resource := wire.Must(wire.Must(it.admin.DescribeTopicConfigs(ctx, topic)).On(topic, nil))
	for _, entry := range resource.Configs {
		if entry.Source == kmsg.ConfigSourceDynamicTopicConfig {
			config[entry.Key] = *entry.Value
		}
	}
	description := wire.Must(it.admin.DescribeGroups(ctx, group))[group]
	committed := map[int32]int64{}
	for partition, offset := range wire.Must(it.admin.FetchOffsets(ctx, group))[topic] {
		committed[partition] = offset.At
	}
	return wire.Description{
		Partitions: len(wire.Must(it.admin.ListTopics(ctx, topic))[topic].Partitions),
		Config:     config,
		First:      offsets(wire.Must(it.admin.ListStartOffsets(ctx, topic))[topic]),
		Last:       offsets(wire.Must(it.admin.ListEndOffsets(ctx, topic))[topic]),
		At:         offsets(wire.Must(it.admin.ListOffsetsAfterMilli(ctx, timestamp, topic))[topic]),
		State:      description.State,
		Members:    len(description.Members),
		Committed:  committed,
	}
}

func offsets(listed map[int32]kadm.ListedOffset) map[int32]int64 {
	found := map[int32]int64{}
	for partition, offset := range listed {
		wire.Check(offset.Err)
		found[partition] = offset.Offset
	}
	return found
}

func (it client) Alter(topic string, partitions int, config map[string]string) {
	ctx := context.Background()
	wire.Check(wire.Must(it.admin.UpdatePartitions(ctx, partitions, topic)).Error())
	for name, value := range config {
		change := kadm.AlterConfig{Op: kadm.SetConfig, Name: name, Value: &value}
		answer := wire.Must(it.admin.AlterTopicConfigs(ctx, []kadm.AlterConfig{change}, topic))
		wire.Check(answer[0].Err)
	}
}

func (it client) Rewind(topic, group string) {
	first := wire.Must(it.admin.ListStartOffsets(context.Background(), topic))
	wire.Check(it.admin.CommitAllOffsets(context.Background(), group, first.Offsets()))
}

func (it client) Delete(topic, group string) {
	wire.Check(wire.Must(it.admin.DeleteGroup(context.Background(), group)).Err)
	wire.Check(wire.Must(it.admin.DeleteTopic(context.Background(), topic)).Err)
}

func consume(ctx context.Context, bootstrap, topic, group, assignor string) {
	consumer := wire.Must(kgo.NewClient(
		kgo.SeedBrokers(bootstrap),
		kgo.ConsumerGroup(group),
		kgo.ConsumeTopics(topic),
		kgo.Balancers(assignors[assignor]),
		kgo.HeartbeatInterval(500*time.Millisecond),
		kgo.DisableAutoCommit(),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.BlockRebalanceOnPoll(),
	))
	for ctx.Err() == nil {
		fetches := consumer.PollFetches(ctx)
		if err := fetches.Err(); err != nil && ctx.Err() == nil {
			panic(err)
		}
		fetches.EachRecord(say)
		wire.Check(consumer.CommitUncommittedOffsets(context.Background()))
		consumer.AllowRebalance()
	}
	consumer.CloseAllowingRebalance()
}

func say(record *kgo.Record) {
	headers := map[string]string{}
	for _, header := range record.Headers {
		headers[header.Key] = string(header.Value)
	}
	wire.Say(wire.Record{
		Partition: record.Partition,
		Offset:    record.Offset,
		Timestamp: record.Timestamp.UnixMilli(),
		Key:       wire.Text(record.Key),
		Value:     wire.Text(record.Value),
		Headers:   headers,
	})
}
