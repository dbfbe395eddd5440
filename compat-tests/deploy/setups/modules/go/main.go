// Starts an image with Redpanda's module of Testcontainers for Go. ../../modules.py describes the protocol.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"

	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/modules/redpanda"
	"github.com/testcontainers/testcontainers-go/network"
)

type options = []testcontainers.ContainerCustomizer

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func optionsOf(ctx context.Context, name string) options {
	switch name {
	case "topics":
		return options{redpanda.WithAutoCreateTopics()}
	case "sasl":
		return options{redpanda.WithEnableSASL()}
	case "acls":
		return options{redpanda.WithEnableKafkaAuthorization(), redpanda.WithSuperusers("chief")}
	case "users":
		return options{redpanda.WithNewServiceAccount("chief", "pw"), redpanda.WithNewServiceAccount("guest", "pw")}
	case "admin-login":
		return options{redpanda.WithAdminAPIAuthentication()}
	case "registry-login":
		return options{redpanda.WithEnableSchemaRegistryHTTPBasicAuth()}
	case "proxy-login":
		return options{redpanda.WithHTTPProxyAuthMethod(redpanda.HTTPProxyAuthMethodHTTPBasic)}
	case "tls":
		return options{redpanda.WithTLS(must(os.ReadFile("tls.crt")), must(os.ReadFile("tls.key")))}
	case "listener":
		return options{network.WithNewNetwork(ctx, nil), redpanda.WithListener("kafka.test:29092")}
	case "properties":
		return options{redpanda.WithEnableWasmTransform(), redpanda.WithBootstrapConfig("topic_fds_per_partition", 7)}
	}
	log.Fatalf("there is no option %s", name)
	return nil
}

func main() {
	ctx, all := context.Background(), options{}
	for _, name := range os.Args[2:] {
		all = append(all, optionsOf(ctx, name)...)
	}
	broker := must(redpanda.Run(ctx, os.Args[1], all...))
	fmt.Println("started", broker.GetContainerID(), must(broker.KafkaSeedBroker(ctx)), must(broker.HTTPProxyAddress(ctx)),
		must(broker.SchemaRegistryAddress(ctx)), must(broker.AdminAPIAddress(ctx)))
	must(io.ReadAll(os.Stdin))
	if err := broker.Terminate(ctx); err != nil {
		log.Fatal(err)
	}
}
