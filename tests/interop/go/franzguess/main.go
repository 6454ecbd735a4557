// Prints the Kafka version that franz-go infers from each broker's ApiVersions.
package main

import (
	"context"
	"fmt"
	"os"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ringmain/interop/wire"
)

func main() {
	admin := kadm.NewClient(wire.Must(kgo.NewClient(kgo.SeedBrokers(os.Args[1]))))
	for _, broker := range wire.Must(admin.ApiVersions(context.Background())) {
		wire.Check(broker.Err)
		fmt.Println(broker.VersionGuess())
	}
}
