// franz-go on secured listeners. See `secured/programs.py`.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"os"
	"slices"
	"time"

	"github.com/jcmturner/gokrb5/v8/client"
	"github.com/jcmturner/gokrb5/v8/config"
	"github.com/jcmturner/gokrb5/v8/keytab"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/kerberos"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"ringmain/interop/wire"
)

type login struct {
	Bootstrap, TLS, Authority, Keystore, Mechanism, User, Password, Keytab string
}

type request struct {
	Login        login
	Topic, Group string
	Values       []string
	PauseMs      time.Duration `json:"pause_ms"`
}

var versions = map[string]uint16{"TLSv1.2": tls.VersionTLS12, "TLSv1.3": tls.VersionTLS13}

func main() {
	requests, answers := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for requests.More() {
		var it request
		wire.Check(requests.Decode(&it))
		if values, err := exchange(it); err != nil {
			wire.Check(answers.Encode(map[string]any{"error": err.Error()}))
		} else {
			wire.Check(answers.Encode(map[string]any{"values": values}))
		}
	}
}

func (it login) options() []kgo.Opt {
	options := []kgo.Opt{kgo.SeedBrokers(it.Bootstrap)}
	if version, ok := versions[it.TLS]; ok {
		config := &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: version, MaxVersion: version}
		config.RootCAs.AppendCertsFromPEM(wire.Must(os.ReadFile(it.Authority)))
		if it.Keystore != "" {
			config.Certificates = []tls.Certificate{wire.Must(tls.LoadX509KeyPair(it.Keystore, it.Keystore))}
		}
		options = append(options, kgo.DialTLSConfig(config))
	}
	mechanisms := map[string]sasl.Mechanism{
		"PLAIN":         plain.Auth{User: it.User, Pass: it.Password}.AsMechanism(),
		"SCRAM-SHA-256": scram.Auth{User: it.User, Pass: it.Password}.AsSha256Mechanism(),
		"SCRAM-SHA-512": scram.Auth{User: it.User, Pass: it.Password}.AsSha512Mechanism(),
		"OAUTHBEARER":   oauth.Auth{Token: it.Password}.AsMechanism(),
	}
	if mechanism, ok := mechanisms[it.Mechanism]; ok {
		options = append(options, kgo.SASL(mechanism))
	}
	if it.Mechanism == "GSSAPI" {
		options = append(options, kgo.SASL(it.kerberos()))
	}
	return options
}

func (it login) kerberos() sasl.Mechanism {
	settings := wire.Must(config.Load(os.Getenv("KRB5_CONFIG")))
	keys := wire.Must(keytab.Load(it.Keytab))
	user := client.NewWithKeytab(it.User, settings.LibDefaults.DefaultRealm, keys, settings, client.DisablePAFXFAST(true))
	return kerberos.Auth{Client: user, Service: "kafka"}.AsMechanismWithClose()
}

func exchange(it request) ([]string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	producer := wire.Must(kgo.NewClient(append(it.Login.options(), kgo.DefaultProduceTopic(it.Topic))...))
	defer producer.Close()
	// Producing would retry a refused log-in.
	if err := producer.Ping(ctx); err != nil {
		return nil, err
	}
	for _, value := range it.Values {
		if err := producer.ProduceSync(ctx, kgo.StringRecord(value)).FirstErr(); err != nil {
			return nil, err
		}
		time.Sleep(it.PauseMs * time.Millisecond)
	}
	group := []kgo.Opt{kgo.ConsumerGroup(it.Group), kgo.ConsumeTopics(it.Topic)}
	consumer := wire.Must(kgo.NewClient(append(it.Login.options(), group...)...))
	defer consumer.Close()
	var read []string
	for !slices.Contains(read, it.Values[len(it.Values)-1]) {
		fetches := consumer.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return nil, err
		}
		fetches.EachRecord(func(record *kgo.Record) { read = append(read, string(record.Value)) })
	}
	return read, consumer.CommitUncommittedOffsets(ctx)
}
