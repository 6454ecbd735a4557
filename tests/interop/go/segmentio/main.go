// segmentio/kafka-go.
package main

import (
	"context"
	"errors"
	"time"

	"github.com/segmentio/kafka-go"

	"ringmain/interop/wire"
)

var codecs = map[string]kafka.Compression{
	"none":   0,
	"gzip":   kafka.Gzip,
	"snappy": kafka.Snappy,
	"lz4":    kafka.Lz4,
	"zstd":   kafka.Zstd,
}

const topicConfig = 1 // the source of a value that was set for the topic

type client struct{ *kafka.Client }

func main() {
	wire.Run(connect, consume)
}

func connect(bootstrap string) wire.Client {
	return client{&kafka.Client{Addr: kafka.TCP(bootstrap), Timeout: 30 * time.Second}}
}

func (it client) Create(topic string, partitions int, config map[string]string) {
	wanted := kafka.TopicConfig{Topic: topic, NumPartitions: partitions, ReplicationFactor: -1}
	for name, value := range config {
		entry := kafka.ConfigEntry{ConfigName: name, ConfigValue: value}
		wanted.ConfigEntries = append(wanted.ConfigEntries, entry)
	}
	request := &kafka.CreateTopicsRequest{Topics: []kafka.TopicConfig{wanted}}
	wire.Check(wire.Must(it.CreateTopics(context.Background(), request)).Errors[topic])
}

func (it client) Produce(topic, codec string, records []wire.Record) {
	sent := []kafka.Message{}
	for _, record := range records {
		message := kafka.Message{
			Time:       time.UnixMilli(record.Timestamp),
			Key:        wire.Bytes(record.Key),
			Value:      wire.Bytes(record.Value),
			WriterData: int(record.Partition),
		}
		for name, value := range record.Headers {
			message.Headers = append(message.Headers, kafka.Header{Key: name, Value: []byte(value)})
		}
		sent = append(sent, message)
	}
	producer := &kafka.Writer{
		Addr:        it.Addr,
		Topic:       topic,
		Compression: codecs[codec],
		Balancer: kafka.BalancerFunc(func(message kafka.Message, _ ...int) int {
			return message.WriterData.(int)
		}),
		BatchTimeout: 10 * time.Millisecond,
		RequiredAcks: kafka.RequireAll,
	}
	wire.Check(producer.WriteMessages(context.Background(), sent...))
	wire.Check(producer.Close())
}

func (it client) List() wire.Lists {
	found := wire.Lists{}
	metadata := wire.Must(it.Metadata(context.Background(), &kafka.MetadataRequest{}))
	for _, topic := range metadata.Topics {
		found.Topics = append(found.Topics, topic.Name)
	}
	for _, group := range wire.Must(it.ListGroups(context.Background(), &kafka.ListGroupsRequest{})).Groups {
		found.Groups = append(found.Groups, group.GroupID)
	}
	return found
}

func (it client) Describe(topic, group string, timestamp int64) wire.Description {
	ctx := context.Background()
	config := map[string]string{}
	resource := kafka.DescribeConfigRequestResource{ResourceType: kafka.ResourceTypeTopic, ResourceName: topic}
	configs := &kafka.DescribeConfigsRequest{Resources: []kafka.DescribeConfigRequestResource{resource}}
	for _, entry := range wire.Must(it.DescribeConfigs(ctx, configs)).Resources[0].ConfigEntries {
		if entry.ConfigSource == topicConfig {
			config[entry.ConfigName] = entry.ConfigValue
		}
	}
	groups := &kafka.DescribeGroupsRequest{GroupIDs: []string{group}}
	description := wire.Must(it.DescribeGroups(ctx, groups)).Groups[0]
	wire.Check(description.Error)
	partitions := it.partitions(topic)
	commits := &kafka.OffsetFetchRequest{GroupID: group, Topics: map[string][]int{topic: partitions}}
	committed := map[int32]int64{}
	for _, found := range wire.Must(it.OffsetFetch(ctx, commits)).Topics[topic] {
		wire.Check(found.Error)
		committed[int32(found.Partition)] = found.CommittedOffset
	}
	return wire.Description{
		Partitions: len(partitions),
		Config:     config,
		First:      it.offsets(topic, partitions, kafka.FirstOffset),
		Last:       it.offsets(topic, partitions, kafka.LastOffset),
		At:         it.offsets(topic, partitions, timestamp),
		State:      description.GroupState,
		Members:    len(description.Members),
		Committed:  committed,
	}
}

func (it client) partitions(topic string) []int {
	request := &kafka.MetadataRequest{Topics: []string{topic}}
	found := []int{}
	for _, partition := range wire.Must(it.Metadata(context.Background(), request)).Topics[0].Partitions {
		found = append(found, partition.ID)
	}
	return found
}

func (it client) offsets(topic string, partitions []int, timestamp int64) map[int32]int64 {
	wanted := []kafka.OffsetRequest{}
	for _, partition := range partitions {
		wanted = append(wanted, kafka.OffsetRequest{Partition: partition, Timestamp: timestamp})
	}
	request := &kafka.ListOffsetsRequest{Topics: map[string][]kafka.OffsetRequest{topic: wanted}}
	found := map[int32]int64{}
	for _, it := range wire.Must(it.ListOffsets(context.Background(), request)).Topics[topic] {
		wire.Check(it.Error)
		partition := int32(it.Partition)
		switch timestamp {
		case kafka.FirstOffset:
			found[partition] = it.FirstOffset
		case kafka.LastOffset:
			found[partition] = it.LastOffset
		default:
			for offset := range it.Offsets {
				found[partition] = offset
			}
		}
	}
	return found
}

func (it client) Alter(topic string, partitions int, config map[string]string) {
	ctx := context.Background()
	more := kafka.TopicPartitionsConfig{Name: topic, Count: int32(partitions)}
	request := &kafka.CreatePartitionsRequest{Topics: []kafka.TopicPartitionsConfig{more}}
	wire.Check(wire.Must(it.CreatePartitions(ctx, request)).Errors[topic])
	changed := kafka.IncrementalAlterConfigsRequestResource{
		ResourceType: kafka.ResourceTypeTopic,
		ResourceName: topic,
	}
	for name, value := range config {
		change := kafka.IncrementalAlterConfigsRequestConfig{Name: name, Value: value}
		changed.Configs = append(changed.Configs, change)
	}
	resources := []kafka.IncrementalAlterConfigsRequestResource{changed}
	changes := &kafka.IncrementalAlterConfigsRequest{Resources: resources}
	wire.Check(wire.Must(it.IncrementalAlterConfigs(ctx, changes)).Resources[0].Error)
}

func (it client) Rewind(topic, group string) {
	offsets := []kafka.OffsetCommit{}
	for _, partition := range it.partitions(topic) {
		offsets = append(offsets, kafka.OffsetCommit{Partition: partition, Offset: 0})
	}
	request := &kafka.OffsetCommitRequest{
		GroupID:      group,
		GenerationID: -1,
		Topics:       map[string][]kafka.OffsetCommit{topic: offsets},
	}
	for _, it := range wire.Must(it.OffsetCommit(context.Background(), request)).Topics[topic] {
		wire.Check(it.Error)
	}
}

func (it client) Delete(topic, group string) {
	groups := &kafka.DeleteGroupsRequest{GroupIDs: []string{group}}
	wire.Check(wire.Must(it.DeleteGroups(context.Background(), groups)).Errors[group])
	topics := &kafka.DeleteTopicsRequest{Topics: []string{topic}}
	wire.Check(wire.Must(it.DeleteTopics(context.Background(), topics)).Errors[topic])
}

func consume(ctx context.Context, bootstrap, topic, group, _ string) {
	consumer := kafka.NewReader(kafka.ReaderConfig{
		Brokers:           []string{bootstrap},
		GroupID:           group,
		Topic:             topic,
		StartOffset:       kafka.FirstOffset,
		HeartbeatInterval: 500 * time.Millisecond,
		CommitInterval:    100 * time.Millisecond,
		MaxWait:           200 * time.Millisecond,
	})
	for {
		message, err := consumer.FetchMessage(ctx)
		if errors.Is(err, context.Canceled) {
			break
		}
		wire.Check(err)
		say(message)
		wire.Check(consumer.CommitMessages(context.Background(), message))
	}
	wire.Check(consumer.Close())
}

func say(message kafka.Message) {
	headers := map[string]string{}
	for _, header := range message.Headers {
		headers[header.Key] = string(header.Value)
	}
	wire.Say(wire.Record{
		Partition: int32(message.Partition),
		Offset:    message.Offset,
		Timestamp: message.Time.UnixMilli(),
		Key:       wire.Text(message.Key),
		Value:     wire.Text(message.Value),
		Headers:   headers,
	})
}
