// The clients of the backup's checks. The first argument names one of them.
package main

import (
	"flag"
	"fmt"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	bootstrap = flag.String("bootstrap", "", "Kafka addresses, separated by commas")
	topic     = flag.String("topic", "", "the topic of fill, compare and fetch")
	from      = flag.Int64("from", 0, "the first offset; for download, the first byte")
	to        = flag.Int64("to", 0, "the end of that range, which is excluded")
	url       = flag.String("url", "", "the bucket to download from, as http://host:port/bucket")
	prefix    = flag.String("prefix", "", "the prefix of the objects to download")
	streams   = flag.Int("streams", 1, "how many objects are downloaded at a time")
)

func main() {
	commands := map[string]func() error{
		"transact": transact, "dump": dump, "fill": fill, "compare": compare, "fetch": fetch, "download": download,
	}
	if len(os.Args) < 2 || commands[os.Args[1]] == nil {
		fmt.Fprintln(os.Stderr, "usage: client transact|dump|fill|compare|fetch|download [FLAG...]")
		os.Exit(2)
	}
	flag.CommandLine.Parse(os.Args[2:]) // It exits on an error.
	if err := commands[os.Args[1]](); err != nil {
		fmt.Fprintf(os.Stderr, "%s: %v\n", os.Args[1], err)
		os.Exit(1)
	}
}

func connect(options ...kgo.Opt) (*kgo.Client, error) {
	seeds := kgo.SeedBrokers(strings.Split(*bootstrap, ",")...)
	return kgo.NewClient(append(options, seeds, kgo.ProducerBatchCompression(kgo.NoCompression()))...)
}
