package messages

import (
	"context"
	"math"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/benchtarget"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/kafkalogin"
)

const maxBenchPartitions = 4096

// nativeLoginFlags are refused with --kafka. If --tls were ignored, a password would be sent unencrypted.
var nativeLoginFlags = []string{"tls", "tls-ca", "tls-cert", "tls-key", "token", "token-file"}

// benchTargetFlags are the flags of bench that choose the protocol and the topic's settings.
type benchTargetFlags struct {
	kafka                *kafkalogin.Flags
	partitions, replicas int
	configs              []string
}

func (f *benchTargetFlags) add(c *cobra.Command) {
	c.Flags().IntVar(&f.partitions, "partitions", 0, "number of partitions (default: the broker's, or 4 with --kafka)")
	f.kafka = kafkalogin.AddFlags(c, "kafka", "use Kafka's protocol, with these bootstrap `addresses`, comma-separated")
	c.Flags().IntVar(&f.replicas, "replication-factor", 0, "with --kafka, the number of replicas (default: the broker's)")
	c.Flags().StringArrayVar(&f.configs, "kafka-config", nil,
		"with --kafka, set a topic config as `name=value`; can be repeated")
}

func (f *benchTargetFlags) check(flags *pflag.FlagSet) (err error) {
	viaKafka := flags.Changed("kafka")
	switch {
	case viaKafka && slices.ContainsFunc(strings.Split(f.kafka.Addrs(), ","), isMalformedAddr):
		return exit.Usagef("--kafka needs addresses as host:port, comma-separated, not %q", f.kafka.Addrs())
	case flags.Changed("partitions") && (f.partitions < 1 || f.partitions > maxBenchPartitions):
		return exit.Usagef("--partitions must be between 1 and %d", maxBenchPartitions)
	case flags.Changed("replication-factor") && (f.replicas < 1 || f.replicas > math.MaxInt16):
		return exit.Usagef("--replication-factor must be between 1 and %d", math.MaxInt16)
	}
	flags.Visit(func(given *pflag.Flag) {
		switch name := given.Name; {
		case !viaKafka && (strings.HasPrefix(name, "kafka-") || name == "replication-factor"):
			err = exit.Usagef("--%s needs --kafka", name)
		case viaKafka && slices.Contains(nativeLoginFlags, name):
			err = exit.Usagef("--%s does not apply to --kafka; use the --kafka-tls and --kafka-sasl flags", name)
		}
	})
	return err
}

// isMalformedAddr reports whether an address is blank or has an invalid port. A missing port means Kafka's default.
func isMalformedAddr(addr string) bool {
	addr = strings.TrimSpace(addr)
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		return addr == ""
	}
	number, err := strconv.ParseUint(port, 10, 16)
	return err != nil || number == 0
}

func (f *benchTargetFlags) dial(ctx context.Context, inv *invocation.Invocation, o *benchOptions,
) (benchtarget.Target, error) {
	topic := benchtarget.Topic{Name: o.topic, Partitions: f.partitions, Replicas: f.replicas,
		Configs: map[string]string{}, MessageBytes: o.size}
	if f.kafka.Addrs() == "" {
		return benchtarget.DialNative(ctx, inv, topic)
	}
	for _, config := range f.configs {
		name, value, ok := strings.Cut(config, "=")
		if !ok || name == "" {
			return nil, exit.Usagef("--kafka-config is %q: use name=value, such as flush.messages=1", config)
		}
		topic.Configs[name] = value
	}
	return benchtarget.DialKafka(ctx, inv, f.kafka, topic)
}
