// Sarama, as it is unless SARAMA_VERSION names another version of Kafka than its default.
package main

import (
	"context"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/IBM/sarama"

	"ringmain/interop/wire"
)

var codecs = map[string]sarama.CompressionCodec{
	"none":   sarama.CompressionNone,
	"gzip":   sarama.CompressionGZIP,
	"snappy": sarama.CompressionSnappy,
	"lz4":    sarama.CompressionLZ4,
	"zstd":   sarama.CompressionZSTD,
}

var assignors = map[string]sarama.BalanceStrategy{
	"range":  sarama.NewBalanceStrategyRange(),
	"sticky": sarama.NewBalanceStrategySticky(),
}

type client struct {
	bootstrap string
	admin     sarama.ClusterAdmin
}

func main() {
	wire.Run(connect, consume)
}

func config() *sarama.Config {
	config := sarama.NewConfig()
	if version := os.Getenv("SARAMA_VERSION"); version != "" {
		config.Version = wire.Must(sarama.ParseKafkaVersion(version))
	}
	return config
}

func connect(bootstrap string) wire.Client {
	return client{bootstrap, wire.Must(sarama.NewClusterAdmin([]string{bootstrap}, config()))}
}

func (it client) Create(topic string, partitions int, config map[string]string) {
	detail := sarama.TopicDetail{
		NumPartitions:     int32(partitions),
		ReplicationFactor: -1,
		ConfigEntries:     map[string]*string{},
	}
	for name, value := range config {
		detail.ConfigEntries[name] = &value
	}
	wire.Check(it.admin.CreateTopic(topic, &detail, false))
}

func (it client) Produce(topic, codec string, records []wire.Record) {
	config := idempotent()
	config.Producer.Compression = codecs[codec]
	producer := wire.Must(sarama.NewSyncProducer([]string{it.bootstrap}, config))
	defer producer.Close()
	wire.Check(producer.SendMessages(toSend(topic, records)))
}

func idempotent() *sarama.Config {
	config := config()
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Producer.Return.Successes = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Idempotent = true
	config.Net.MaxOpenRequests = 1
	return config
}

func (it client) Transact(transaction wire.Transaction) {
	config := idempotent()
	config.Producer.Transaction.ID = transaction.ID
	producer := wire.Must(sarama.NewSyncProducer([]string{it.bootstrap}, config))
	defer producer.Close()
	wire.Check(producer.BeginTxn())
	wire.Check(producer.SendMessages(toSend(transaction.Topic, transaction.Records)))
	offsets := []*sarama.PartitionOffsetMetadata{}
	for partition, offset := range transaction.Offsets {
		offsets = append(offsets, &sarama.PartitionOffsetMetadata{Partition: partition, Offset: offset, LeaderEpoch: -1})
	}
	places := map[string][]*sarama.PartitionOffsetMetadata{transaction.Topic: offsets}
	wire.Check(producer.AddOffsetsToTxn(places, transaction.Group))
	if transaction.Commit {
		wire.Check(producer.CommitTxn())
	} else {
		wire.Check(producer.AbortTxn())
	}
}

func toSend(topic string, records []wire.Record) []*sarama.ProducerMessage {
	sent := []*sarama.ProducerMessage{}
	for _, record := range records {
		message := &sarama.ProducerMessage{
			Topic:     topic,
			Partition: record.Partition,
			Timestamp: time.UnixMilli(record.Timestamp),
		}
		if record.Key != nil {
			message.Key = sarama.StringEncoder(*record.Key)
		}
		if record.Value != nil {
			message.Value = sarama.StringEncoder(*record.Value)
		}
		for name, value := range record.Headers {
			header := sarama.RecordHeader{Key: []byte(name), Value: []byte(value)}
			message.Headers = append(message.Headers, header)
		}
		sent = append(sent, message)
	}
	return sent
}

func (it client) List() wire.Lists {
	return wire.Lists{
		Topics: slices.Collect(maps.Keys(wire.Must(it.admin.ListTopics()))),
		Groups: slices.Collect(maps.Keys(wire.Must(it.admin.ListConsumerGroups()))),
	}
}

func (it client) Describe(topic, group string, timestamp int64) wire.Description {
	config := map[string]string{}
	resource := sarama.ConfigResource{Type: sarama.TopicResource, Name: topic}
	for _, entry := range wire.Must(it.admin.DescribeConfig(resource)) {
		if entry.Source == sarama.SourceTopic {
			config[entry.Name] = entry.Value
		}
	}
	partitions := it.partitions(topic)
	description := wire.Must(it.admin.DescribeConsumerGroups([]string{group}))[0]
	places := map[string][]int32{topic: partitions}
	committed := map[int32]int64{}
	for partition, block := range wire.Must(it.admin.ListConsumerGroupOffsets(group, places)).Blocks[topic] {
		committed[partition] = block.Offset
	}
	return wire.Description{
		Partitions: len(partitions),
		Config:     config,
		First:      it.offsets(topic, partitions, sarama.OffsetOldest),
		Last:       it.offsets(topic, partitions, sarama.OffsetNewest),
		At:         it.offsets(topic, partitions, timestamp),
		State:      description.State,
		Members:    len(description.Members),
		Committed:  committed,
	}
}

func (it client) partitions(topic string) []int32 {
	found := []int32{}
	for _, partition := range wire.Must(it.admin.DescribeTopics([]string{topic}))[0].Partitions {
		found = append(found, partition.ID)
	}
	return found
}

func (it client) offsets(topic string, partitions []int32, timestamp int64) map[int32]int64 {
	wanted := map[int32]int64{}
	for _, partition := range partitions {
		wanted[partition] = timestamp
	}
	found := map[int32]int64{}
	answer := wire.Must(it.admin.ListOffsets(map[string]map[int32]int64{topic: wanted}, nil))
	for partition, offset := range answer[topic] {
		found[partition] = offset.Offset
	}
	return found
}

func (it client) Alter(topic string, partitions int, config map[string]string) {
	wire.Check(it.admin.CreatePartitions(topic, int32(partitions), nil, false))
	changes := map[string]sarama.IncrementalAlterConfigsEntry{}
	for name, value := range config {
		changes[name] = sarama.IncrementalAlterConfigsEntry{
			Operation: sarama.IncrementalAlterConfigsOperationSet,
			Value:     &value,
		}
	}
	wire.Check(it.admin.IncrementalAlterConfig(sarama.TopicResource, topic, changes, false))
}

func (it client) Rewind(topic, group string) {
	offsets := map[int32]sarama.OffsetAndMetadata{}
	for _, partition := range it.partitions(topic) {
		offsets[partition] = sarama.OffsetAndMetadata{Offset: 0, LeaderEpoch: -1}
	}
	wanted := map[string]map[int32]sarama.OffsetAndMetadata{topic: offsets}
	answer := wire.Must(it.admin.AlterConsumerGroupOffsets(group, wanted, nil))
	for _, partitions := range answer.Errors {
		for _, err := range partitions {
			if err != sarama.ErrNoError {
				panic(err)
			}
		}
	}
}

func (it client) Delete(topic, group string) {
	wire.Check(it.admin.DeleteConsumerGroup(group))
	wire.Check(it.admin.DeleteTopic(topic))
}

type handler struct{}

func consume(ctx context.Context, bootstrap, topic, group, assignor string) {
	config := config()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Offsets.AutoCommit.Enable = false
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	config.Consumer.Group.Heartbeat.Interval = 500 * time.Millisecond
	config.Consumer.Group.Rebalance.GroupStrategies = []sarama.BalanceStrategy{assignors[assignor]}
	consumer := wire.Must(sarama.NewConsumerGroup([]string{bootstrap}, group, config))
	for ctx.Err() == nil {
		wire.Check(consumer.Consume(ctx, []string{topic}, handler{}))
	}
	wire.Check(consumer.Close())
}

func (handler) Setup(sarama.ConsumerGroupSession) error { return nil }

func (handler) Cleanup(session sarama.ConsumerGroupSession) error {
	session.Commit()
	return nil
}

// ConsumeClaim runs for all partitions of the member at the same time.
func (handler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for {
		select {
		case message, open := <-claim.Messages():
			if !open {
				return nil
			}
			say(message)
			session.MarkMessage(message, "")
			if len(claim.Messages()) == 0 {
				session.Commit()
			}
		case <-session.Context().Done():
			return nil
		}
	}
}

func say(message *sarama.ConsumerMessage) {
	headers := map[string]string{}
	for _, header := range message.Headers {
		headers[string(header.Key)] = string(header.Value)
	}
	wire.Say(wire.Record{
		Partition: message.Partition,
		Offset:    message.Offset,
		Timestamp: message.Timestamp.UnixMilli(),
		Key:       wire.Text(message.Key),
		Value:     wire.Text(message.Value),
		Headers:   headers,
	})
}
