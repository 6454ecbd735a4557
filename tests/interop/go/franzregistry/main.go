// franz-go's schema registry client, over all of its routes, and its serde. See registry.py.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"
)

var (
	ctx            context.Context
	bootstrap      string
	writer, reader *sr.Client
)

func main() {
	var cancel func()
	ctx, cancel = context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	bootstrap = os.Args[1]
	writer = must(sr.NewClient(sr.URLs(os.Args[2])))
	reader = must(sr.NewClient(sr.URLs(os.Args[len(os.Args)-1])))
	for _, check := range []struct {
		name string
		run  func(subject string)
	}{
		{"lookups", lookups},
		{"references", references},
		{"rules", rules},
		{"compatibility", compatibility},
		{"modes", modes},
		{"deletion", deletion},
		{"contexts", contexts},
		{"serde", serde},
	} {
		check.run("franz-" + check.name)
		fmt.Println(check.name + ": ok")
	}
}

func succeeds(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	succeeds(err)
	return value
}

func failure[T any](_ T, err error) error {
	return err
}

func equal[T any](found, expected T) {
	if !reflect.DeepEqual(found, expected) {
		panic(fmt.Sprintf("%+v, not %+v", found, expected))
	}
}

func refused(err error, code int) {
	var response *sr.ResponseError
	if !errors.As(err, &response) || response.ErrorCode != code {
		panic(fmt.Sprintf("%v, not error %d", err, code))
	}
}

func with(params ...sr.Param) context.Context {
	return sr.WithParams(ctx, params...)
}

// enum is in the form in which the registry stores it.
func enum(name string, symbols ...string) sr.Schema {
	const text = `{"type":"enum","name":"%s","symbols":%s}`
	return sr.Schema{Schema: fmt.Sprintf(text, name, must(json.Marshal(symbols)))}
}

func lookups(subject string) {
	types := must(reader.SupportedTypes(ctx))
	slices.Sort(types)
	equal(types, []sr.SchemaType{sr.TypeAvro, sr.TypeProtobuf, sr.TypeJSON})
	schema := enum("Lookups", "A")
	first := must(writer.CreateSchema(ctx, subject, schema))
	second := must(writer.CreateSchema(ctx, subject, enum("Lookups", "A", "B")))
	equal(first.Schema, schema)
	equal(second.Version, 2)
	equal(must(reader.LookupSchema(ctx, subject, schema)), first)
	equal(must(reader.SchemaByID(ctx, first.ID)), schema)
	equal(must(reader.SchemaTextByID(ctx, first.ID)), schema.Schema)
	equal(must(reader.SchemaByGUID(ctx, first.GUID)).Schema, schema)
	equal(must(reader.SchemaIDsByGUID(ctx, first.GUID)), []sr.ContextID{{Context: ".", ID: first.ID}})
	equal(must(reader.SchemaByVersion(ctx, subject, -1)), second)
	equal(must(reader.SchemaTextByVersion(ctx, subject, 1)), schema.Schema)
	equal(must(reader.SubjectVersions(ctx, subject)), []int{1, 2})
	equal(must(reader.SubjectVersions(with(sr.Offset(1), sr.Limit(1)), subject)), []int{2})
	equal(must(reader.Schemas(ctx, subject)), []sr.SubjectSchema{first, second})
	prefix := sr.SubjectPrefix(subject)
	equal(must(reader.AllSchemas(with(prefix))), []sr.SubjectSchema{first, second})
	equal(must(reader.AllSchemas(with(prefix, sr.LatestOnly))), []sr.SubjectSchema{second})

	escaped := subject + "/a b+%?é"
	equal(must(writer.RegisterSchema(ctx, escaped, schema, -1, -1)), first.ID)
	equal(must(reader.Subjects(with(prefix))), []string{subject, escaped})
	equal(must(reader.SubjectsByID(ctx, first.ID)), []string{subject, escaped})
	uses := []sr.SubjectVersion{{Subject: subject, Version: 1}, {Subject: escaped, Version: 1}}
	equal(must(reader.SchemaVersionsByID(ctx, first.ID)), uses)
	equal(len(must(reader.SchemaUsagesByID(ctx, first.ID))), 2)

	refused(failure(reader.SubjectVersions(ctx, subject+"-absent")), 40401)
	refused(failure(reader.SchemaByVersion(ctx, subject, 3)), 40402)
	refused(failure(reader.SchemaByID(ctx, 1<<30)), 40403)
	refused(failure(reader.LookupSchema(ctx, subject, enum("Other", "A"))), 40403)
	refused(failure(writer.CreateSchema(ctx, subject, sr.Schema{Schema: "{"})), 42201)
	refused(failure(reader.SchemaByVersion(ctx, subject, 0)), 42202)
	refused(reader.Do(ctx, "GET", "/absent", nil, new(any)), 404)
}

func references(subject string) {
	const syntax = "syntax = \"proto3\";\n\n"
	inner := sr.Schema{Type: sr.TypeProtobuf, Schema: syntax + "message Inner {\n  string name = 1;\n}\n"}
	outer := sr.Schema{
		Type:       sr.TypeProtobuf,
		Schema:     syntax + "import \"inner.proto\";\n\nmessage Outer {\n  Inner inner = 1;\n}\n",
		References: []sr.SchemaReference{{Name: "inner.proto", Subject: subject + "-inner", Version: 1}},
	}
	refused(failure(writer.CreateSchema(ctx, subject, outer)), 42201)
	must(writer.CreateSchema(ctx, subject+"-inner", inner))
	created := must(writer.CreateSchema(ctx, subject, outer))
	equal(created.Schema, outer)
	equal(must(reader.SchemaReferences(ctx, subject+"-inner", 1)), []sr.SubjectSchema{created})
	descriptor := must(reader.SchemaByID(with(sr.Format("serialized")), created.ID))
	equal(descriptor.Schema == outer.Schema, false)
	normalized := must(writer.CreateSchema(with(sr.Normalize), subject+"-normalized", outer))
	equal(must(reader.LookupSchema(with(sr.Normalize), subject+"-normalized", descriptor)), normalized)
	refused(writer.DeleteSchema(ctx, subject+"-inner", 1, sr.SoftDelete), 42206)
}

func rules(subject string) {
	schema := enum("Rules", "A")
	schema.SchemaMetadata = &sr.SchemaMetadata{
		Tags:       map[string][]string{"Rules": {"PII"}},
		Properties: map[string]string{"owner": "shop"},
		Sensitive:  []string{"owner"},
	}
	schema.SchemaRuleSet = &sr.SchemaRuleSet{DomainRules: []sr.SchemaRule{{
		Name: "check", Kind: sr.SchemaRuleKindCondition, Mode: sr.SchemaRuleModeWrite,
		Type: "CEL", Tags: []string{"PII"}, Expr: "true",
	}}}
	created := must(writer.CreateSchema(ctx, subject, schema))
	equal(must(reader.SchemaByID(ctx, created.ID)), schema)
}

func level(results []sr.CompatibilityResult) sr.CompatibilityLevel {
	return must(results[0].Level, results[0].Err)
}

func compatibility(subject string) {
	refused(reader.Compatibility(ctx, subject)[0].Err, 40408)
	equal(level(writer.SetCompatibility(ctx, sr.SetCompatibility{Level: sr.CompatFull})), sr.CompatFull)
	equal(level(reader.Compatibility(with(sr.DefaultToGlobal), subject)), sr.CompatFull)
	succeeds(writer.ResetCompatibility(ctx)[0].Err)
	equal(level(reader.Compatibility(ctx)), sr.CompatBackward)
	for it := sr.CompatNone; it <= sr.CompatFullTransitive; it++ {
		equal(level(writer.SetCompatibility(ctx, sr.SetCompatibility{Level: it}, subject)), it)
		equal(level(reader.Compatibility(ctx, subject)), it)
	}
	succeeds(writer.ResetCompatibility(ctx, subject)[0].Err)
	refused(reader.Compatibility(ctx, subject)[0].Err, 40408)

	created := must(writer.CreateSchema(ctx, subject, enum("Level", "A", "B")))
	// -1 is the latest version, and -2 all of them.
	for _, version := range []int{1, -1, -2} {
		equal(must(reader.CheckCompatibility(ctx, subject, version, enum("Level", "A", "B", "C"))).Is, true)
		result := must(reader.CheckCompatibility(with(sr.Verbose), subject, version, enum("Level", "A")))
		equal(result.Is, false)
		equal(len(result.Messages) > 0, true)
	}
	refused(failure(writer.CreateSchema(ctx, subject, enum("Level", "A"))), 40901)

	alias := sr.SetCompatibility{Level: sr.CompatNone, Alias: subject, Normalize: true, Group: "major"}
	succeeds(writer.SetCompatibility(ctx, alias, subject+"-alias")[0].Err)
	equal(reader.Compatibility(ctx, subject+"-alias")[0], sr.CompatibilityResult{
		Subject: subject + "-alias", Level: sr.CompatNone, Alias: subject, Normalize: true, Group: "major",
	})
	equal(must(reader.SchemaByVersion(ctx, subject+"-alias", 1)), created)
}

func mode(results []sr.ModeResult) sr.Mode {
	return must(results[0].Mode, results[0].Err)
}

func modes(subject string) {
	const id = 100_000
	schema := enum("Modes", "A")
	equal(mode(writer.SetMode(ctx, sr.ModeReadOnly)), sr.ModeReadOnly)
	equal(mode(reader.Mode(with(sr.DefaultToGlobal), subject)), sr.ModeReadOnly)
	refused(failure(writer.CreateSchema(ctx, subject, schema)), 42205)
	equal(mode(writer.SetMode(ctx, sr.ModeReadWrite)), sr.ModeReadWrite)
	equal(mode(reader.Mode(ctx)), sr.ModeReadWrite)

	refused(failure(writer.CreateSchemaWithIDAndVersion(ctx, subject, schema, id, 5)), 42205)
	equal(mode(writer.SetMode(ctx, sr.ModeImport, subject)), sr.ModeImport)
	imported := must(writer.CreateSchemaWithIDAndVersion(ctx, subject, schema, id, 5))
	equal([]int{imported.ID, imported.Version}, []int{id, 5})
	refused(failure(writer.RegisterSchema(ctx, subject, enum("Other", "A"), id, 6)), 42205)
	succeeds(writer.ResetMode(ctx, subject)[0].Err)
	refused(reader.Mode(ctx, subject)[0].Err, 40409)
	next := must(writer.CreateSchema(ctx, subject, enum("Modes", "A", "B")))
	equal([]int{next.ID, next.Version}, []int{id + 1, 6})
	refused(writer.SetMode(ctx, sr.ModeImport, subject)[0].Err, 42205)
	equal(mode(writer.SetMode(with(sr.Force), sr.ModeImport, subject)), sr.ModeImport)
}

func deletion(subject string) {
	first := must(writer.CreateSchema(ctx, subject, enum("Deletion", "A")))
	must(writer.CreateSchema(ctx, subject, enum("Deletion", "A", "B")))
	refused(writer.DeleteSchema(ctx, subject, 1, sr.HardDelete), 40407)
	succeeds(writer.DeleteSchema(ctx, subject, 1, sr.SoftDelete))
	refused(writer.DeleteSchema(ctx, subject, 1, sr.SoftDelete), 40406)
	equal(must(reader.SubjectVersions(ctx, subject)), []int{2})
	equal(must(reader.SubjectVersions(with(sr.ShowDeleted), subject)), []int{1, 2})
	equal(must(reader.SubjectVersions(with(sr.DeletedOnly), subject)), []int{1})
	equal(must(reader.SchemaByID(ctx, first.ID)), first.Schema)
	succeeds(writer.DeleteSchema(ctx, subject, 1, sr.HardDelete))
	refused(failure(writer.DeleteSubject(ctx, subject, sr.HardDelete)), 40405)
	equal(must(writer.DeleteSubject(ctx, subject, sr.SoftDelete)), []int{2})
	equal(must(reader.Subjects(with(sr.SubjectPrefix(subject), sr.DeletedOnly))), []string{subject})
	equal(must(writer.DeleteSubject(ctx, subject, sr.HardDelete)), []int{2})
	refused(failure(reader.SubjectVersions(with(sr.ShowDeleted), subject)), 40401)
}

func contexts(subject string) {
	const name = ".franz"
	inside, qualified := sr.InContext(ctx, name), ":"+name+":"+subject
	schema := enum("Contexts", "A")
	created := must(writer.CreateSchema(inside, subject, schema))
	equal([]any{created.Subject, created.ID}, []any{qualified, 1})
	equal(must(reader.SchemaByVersion(ctx, qualified, 1)), created)
	equal(must(reader.SchemaByID(inside, 1)), schema)
	equal(must(reader.SchemaByID(with(sr.Subject(qualified)), 1)), schema)
	equal(must(reader.Subjects(inside)), []string{qualified})
	equal(must(reader.Contexts(with(sr.ContextPrefix(name)))), []string{name})
	equal(level(writer.SetCompatibility(inside, sr.SetCompatibility{Level: sr.CompatNone})), sr.CompatNone)
	equal(level(reader.Compatibility(with(sr.DefaultToGlobal), qualified)), sr.CompatNone)
	equal(level(reader.Compatibility(ctx)), sr.CompatBackward)
	refused(writer.DeleteContext(ctx, name), 42211)
	must(writer.DeleteSubject(inside, subject, sr.SoftDelete))
	must(writer.DeleteSubject(inside, subject, sr.HardDelete))
	succeeds(writer.DeleteContext(ctx, name))
	equal(slices.Contains(must(reader.Contexts(ctx)), name), false)
}

type order struct {
	Note string `json:"note"`
}

func serde(topic string) {
	client := must(kgo.NewClient(
		kgo.SeedBrokers(bootstrap), kgo.DefaultProduceTopic(topic), kgo.MetadataMinAge(50*time.Millisecond),
	))
	defer client.Close()
	config := map[string]*string{"confluent.value.schema.validation": kadm.StringPtr("true")}
	must(kadm.NewClient(client).CreateTopic(ctx, 1, -1, config, topic))
	schema := sr.Schema{Type: sr.TypeJSON, Schema: `{"properties":{"note":{"type":"string"}}}`}
	created := must(writer.CreateSchema(ctx, topic+"-value", schema))
	var encoder, decoder sr.Serde
	encoder.Register(created.ID, order{}, sr.EncodeFn(json.Marshal))
	sent := order{Note: "fragile"}
	foreign := encoder.MustEncode(sent)
	succeeds(new(sr.ConfluentHeader).UpdateID(foreign, 1<<30))
	equal(errors.Is(client.ProduceSync(ctx, kgo.SliceRecord(foreign)).FirstErr(), kerr.InvalidRecord), true)
	succeeds(client.ProduceSync(ctx, kgo.SliceRecord(encoder.MustEncode(sent))).FirstErr())

	client.AddConsumeTopics(topic)
	fetches := client.PollRecords(ctx, 1)
	succeeds(fetches.Err())
	value := fetches.Records()[0].Value
	id, _, err := decoder.DecodeID(value)
	equal(must(reader.SchemaByID(ctx, must(id, err))), schema)
	decoder.Register(id, order{}, sr.DecodeFn(json.Unmarshal))
	equal(must(decoder.DecodeNew(value)), any(&sent))
}
